package console

import (
	"net/http"
	"net/http/httptest"
	"path"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestHandler(t *testing.T) {
	t.Parallel()
	app := files()["/app.js"]
	for _, c := range []struct {
		path, header, value string
		status              int
		body                []byte
	}{
		{"/", "", "", http.StatusOK, files()["/index.html"].plain},
		{"/app.js", "Accept-Encoding", "gzip, br", http.StatusOK, app.gzipped},
		{"/app.js", "Accept-Encoding", "br, gzip;q=0.5", http.StatusOK, app.gzipped},
		{"/app.js", "Accept-Encoding", "gzip;q=0", http.StatusOK, app.plain},
		{"/app.js", "If-None-Match", app.etag, http.StatusNotModified, nil},
		{"/app.js", "If-None-Match", files()["/"].etag, http.StatusOK, app.plain},
		{"/types.d.ts", "", "", http.StatusNotFound, []byte("404 page not found\n")},
	} {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, c.path, nil)
		r.Header.Set(c.header, c.value)
		Handler().ServeHTTP(w, r)
		require.Equal(t, c.status, w.Code, "%s %s", c.path, c.value)
		require.Equal(t, c.body, w.Body.Bytes(), "%s %s", c.path, c.value)
	}
}

func TestWithoutComments(t *testing.T) {
	t.Parallel()
	const code = "a;\nb = \"//\"; /** c */\n"
	require.Equal(t, "\n"+code+"\n\n\nd\n", string(withoutComments([]byte("// one\n  /** @type {A} */ "+code+"  /**\n   * two\n   */\nd\n"))))
	require.Equal(t, "a;\nb = ` // c`;\n", string(withoutComments([]byte("a; // one\nb = ` // c`; // two\n"))))
}

// TestFiles checks that one round of small requests loads the console, and that it never parses
// text as markup.
func TestFiles(t *testing.T) {
	t.Parallel()
	index := files()["/"]
	size := len(index.gzipped)
	for name, f := range files() {
		if path.Ext(name) != ".js" && path.Ext(name) != ".css" {
			continue
		}
		size += len(f.gzipped)
		require.Contains(t, string(index.plain), `"`+name[1:]+`"`, "index.html must preload each module")
		if name != "/preact.js" {
			require.NotRegexp(t, `(?i)(inner|outer|adjacent)HTML|document\.write|\beval\(`, string(f.plain), name)
		}
	}
	t.Logf("%d bytes over the wire", size)
	require.LessOrEqual(t, size, 100_000)
}
