package diagnostics

import (
	"fmt"
	"net/http"
	"net/http/pprof"
	"runtime"
	"strconv"
	"sync"
)

const (
	maxSeconds = 60
	// mutexFraction makes the runtime record one of so many lock contentions. Go's default is none.
	mutexFraction = 100
)

// A profile serves one request at a time, which bounds the cost of profiling.
type profile struct {
	serve http.HandlerFunc
	busy  sync.Mutex
}

var profiles = map[string]*profile{
	"profile":   {serve: pprof.Profile},
	"heap":      {serve: pprof.Handler("heap").ServeHTTP},
	"allocs":    {serve: pprof.Handler("allocs").ServeHTTP},
	"goroutine": {serve: pprof.Handler("goroutine").ServeHTTP},
	"mutex":     {serve: serveMutex},
}

const index = `profile    CPU time
heap       memory in use
allocs     all allocations
goroutine  stacks of all goroutines
mutex      lock contention
`

// Handler starts to sample lock contention, and returns the routes below /debug/.
func Handler() http.Handler {
	runtime.SetMutexProfileFraction(mutexFraction)
	routes := http.NewServeMux()
	for name, p := range profiles {
		routes.Handle("GET /debug/pprof/"+name, p)
	}
	routes.HandleFunc("GET /debug/pprof/{$}", func(w http.ResponseWriter, _ *http.Request) { writeText(w, index) })
	routes.HandleFunc("GET /debug/log", func(w http.ResponseWriter, _ *http.Request) { writeText(w, recentLog.String()) })
	return routes
}

func (p *profile) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if text := r.FormValue("seconds"); text != "" {
		seconds, err := strconv.Atoi(text)
		if err != nil || seconds < 1 || seconds > maxSeconds {
			http.Error(w, fmt.Sprintf("seconds=%.20q is invalid: give a whole number from 1 to %d", text, maxSeconds), http.StatusBadRequest)
			return
		}
	}
	isFree := p.busy.TryLock()
	if !isFree {
		w.Header().Set("Retry-After", "1")
		http.Error(w, "cannot take the profile: another request is taking it; try again later", http.StatusTooManyRequests)
		return
	}
	defer p.busy.Unlock()
	p.serve(w, r) // Package pprof extends the write deadline, and stops if the caller disconnects.
}

// serveMutex records every contention while it runs, so that a short interval has samples too. The
// runtime scales each sample when it records the sample, so the totals stay correct.
func serveMutex(w http.ResponseWriter, r *http.Request) {
	runtime.SetMutexProfileFraction(1)
	defer runtime.SetMutexProfileFraction(mutexFraction)
	pprof.Handler("mutex").ServeHTTP(w, r)
}

func writeText(w http.ResponseWriter, text string) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	fmt.Fprint(w, text)
}
