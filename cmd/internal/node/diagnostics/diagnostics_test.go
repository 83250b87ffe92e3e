package diagnostics

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func get(h http.Handler, path string) *httptest.ResponseRecorder {
	answer := httptest.NewRecorder()
	h.ServeHTTP(answer, httptest.NewRequest(http.MethodGet, "/debug/pprof/"+path, nil))
	return answer
}

func TestProfiles_AreBounded(t *testing.T) {
	h := Handler()
	for name, p := range profiles {
		for _, seconds := range []string{"0", "-1", "61", "1.5", "x"} {
			require.Equal(t, http.StatusBadRequest, get(h, name+"?seconds="+seconds).Code, name)
		}
		p.busy.Lock()
		require.Equal(t, http.StatusTooManyRequests, get(h, name).Code, name)
		p.busy.Unlock()
		require.Contains(t, get(h, "").Body.String(), name)
	}
	for _, name := range []string{"cmdline", "trace", "symbol"} {
		require.Equal(t, http.StatusNotFound, get(h, name).Code, name)
	}
}

func TestProfiles_MutexHasSamples(t *testing.T) {
	h := Handler()
	require.Equal(t, mutexFraction, runtime.SetMutexProfileFraction(-1))
	require.Eventually(t, func() bool {
		contend()
		return strings.Contains(get(h, "mutex?debug=1").Body.String(), "diagnostics.contend")
	}, time.Minute, time.Millisecond)
	require.Equal(t, mutexFraction, runtime.SetMutexProfileFraction(-1))
}

func contend() {
	var mu sync.Mutex
	var tasks sync.WaitGroup
	for range 100 {
		tasks.Go(func() {
			mu.Lock()
			defer mu.Unlock()
			runtime.Gosched()
		})
	}
	tasks.Wait()
}

func TestRing_KeepsTheNewestEntries(t *testing.T) {
	var r ring
	for i := range 3000 {
		fmt.Fprintf(&r, "entry %d %1000s\n", i, "")
	}
	fmt.Fprintln(&r, strings.Repeat("x", 2*maxLogBytes))
	text := r.String()
	require.LessOrEqual(t, len(text), maxLogBytes)
	require.True(t, strings.HasPrefix(text, "entry "))
	require.Contains(t, text, "entry 2000 ")
	require.True(t, strings.HasSuffix(text, "x (truncated)\n"))
}
