package lint

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"
)

var (
	protoComment = regexp.MustCompile(`//.*|(?s:/\*.*?\*/)`)
	protoMap     = regexp.MustCompile(`\bmap\s*<[^>]*>\s*\w+`)
)

// protoMaps lists the map fields of a proto file. Maps have no order, so two nodes could encode the
// same message differently.
func protoMaps(source []byte) []string {
	return protoMap.FindAllString(protoComment.ReplaceAllString(string(source), " "), -1)
}

func TestProto_NoMaps(t *testing.T) {
	files, err := filepath.Glob(filepath.Join(root, "proto/muster/v1/*.proto"))
	require.NoError(t, err)
	require.NotEmpty(t, files)
	for _, name := range files {
		source, err := os.ReadFile(name)
		require.NoError(t, err)
		for _, field := range protoMaps(source) {
			t.Errorf("%s: field %q; use a repeated message sorted by key", name, field)
		}
	}
}

func TestProto_NoMaps_Snippet(t *testing.T) {
	bad := "message M { map<string, Label> labels = 1;\n map <\n uint32,uint32 > x = 2; }"
	require.Len(t, protoMaps([]byte(bad)), 2)
	good := "// a map<string, string> would be wrong\n/* map<a,\nb> c */ message M { repeated Label map = 1; }"
	require.Empty(t, protoMaps([]byte(good)))
}
