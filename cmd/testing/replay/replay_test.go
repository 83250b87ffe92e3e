package replay

import (
	cryptorand "crypto/rand"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

var (
	childProgram = flag.String("program", "", "run this program in this process")
	childSeed    = flag.Uint64("seed", 0, "its seed")
)

// Each program prints something that Go leaves to chance.
var programs = map[string]func(){
	"goroutines": func() { concurrently(func(i int) { fmt.Println(i) }) },
	"timers": func() {
		concurrently(func(i int) {
			time.Sleep(time.Second)
			fmt.Println(i)
		})
	},
	"locks": func() {
		var mu sync.Mutex
		printLostUpdates(func() {
			mu.Lock()
			defer mu.Unlock()
		})
	},
	"channels": func() { printLostUpdates(func() { make(chan int, 1) <- 1 }) },
	"select": func() {
		coins := make(chan bool, 1)
		for range 64 {
			select {
			case coins <- true:
			case coins <- false:
			}
			fmt.Println(<-coins)
		}
	},
	"maps":        printMapOrder,
	"math/rand":   func() { fmt.Println(rand.Uint64()) },
	"crypto/rand": func() { fmt.Println(cryptorand.Text()) },
}

func concurrently(f func(i int)) {
	var all sync.WaitGroup
	for i := range 20 {
		all.Go(func() { f(i) })
	}
	all.Wait()
}

// printLostUpdates prints the same number for all seeds, unless step yields.
func printLostUpdates(step func()) {
	sum := 0
	concurrently(func(int) {
		for range 1000 {
			before := sum
			step()
			sum = before + 1
		}
	})
	fmt.Println(sum)
}

// printMapOrder uses addresses that differ in each process.
func printMapOrder() {
	numbers := make([]int, 100+os.Getpid()%1000)
	numbers = numbers[len(numbers)-100:]
	byPointer, byAny := map[*int]int{}, map[any]int{}
	for i := range numbers {
		byPointer[&numbers[i]] = i
		byAny[struct{ parts [2]any }{[2]any{fmt.Sprint(i), &numbers[i]}}] = i
	}
	for key := range byPointer {
		fmt.Println(byPointer[key])
	}
	for key := range byAny {
		fmt.Println(byAny[key])
	}
}

func printMachine() {
	_, err := os.ReadFile("/proc/meminfo")
	host, _ := os.Hostname()
	dir, _ := os.Getwd()
	fmt.Println(os.IsNotExist(err), host, dir, os.Getuid(), os.Geteuid(), runtime.NumCPU())
}

func printRealClock() {
	var now syscall.Timeval
	_ = syscall.Gettimeofday(&now)
	fmt.Println(time.Now())
	fmt.Println(now)
}

func TestRun_DependsOnTheSeedAlone(t *testing.T) {
	if *childProgram != "" {
		programs["the machine"], programs["the real clock"] = printMachine, printRealClock
		Run(t, *childSeed, programs[*childProgram])
		return
	}
	need.Long(t, "check-replay")
	binary := filepath.Join(t.TempDir(), "replay.test")
	output, err := exec.CommandContext(t.Context(), "go", "test", "-c", "-vet=off", "-o="+binary, OverlayWith(t, nil)).CombinedOutput()
	require.NoError(t, err, "%s", output)
	run := func(program string, seed uint64) string {
		child := exec.CommandContext(t.Context(), binary, "-test.run=^"+t.Name()+"$", "-program="+program, fmt.Sprint("-seed=", seed))
		child.Env = seededEnvironment(seed)
		output, err := child.CombinedOutput()
		require.NoError(t, err, "%s", output)
		return string(output)
	}
	for name := range programs {
		outputs := map[string]bool{}
		for seed := range uint64(8) {
			first := run(name, seed)
			require.NoError(t, Compare(first, run(name, seed)), name)
			outputs[first] = true
		}
		require.Greater(t, len(outputs), 4, "the seed does not decide about %s", name)
	}
	require.Contains(t, run("the machine", 1), "true replay / 1000 1000 8\n")
	require.ErrorContains(t, Compare(run("the real clock", 1), run("the real clock", 1)), "from line 2 on")
}

func TestCompare_NamesTheFirstDifference(t *testing.T) {
	require.NoError(t, Compare("a\nb\n", "a\nb\n"))
	require.EqualError(t, Compare("a\nb\nc\n", "a\nx\ny\n"), "two runs differ from line 2 on:\n\tb\n\tx")
	require.EqualError(t, Compare("a\n", "a\nb\n"), "two runs differ from line 2 on:\n\t(the end)\n\tb")
}

func TestIsSampled_MeetsEachRemainder(t *testing.T) {
	var sampled []uint64
	for run := range uint64(100) {
		require.False(t, IsSampled(run, 0))
		require.True(t, IsSampled(run, 1))
		if IsSampled(run, 20) {
			sampled = append(sampled, run)
		}
	}
	require.Equal(t, []uint64{0, 21, 42, 63, 84}, sampled)
}

func TestApplyEdits_SaysWhyItCannot(t *testing.T) {
	root := t.TempDir()
	require.NoError(t, os.Mkdir(filepath.Join(root, "src"), 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(root, "src/a.go"), []byte("one\ntwo\n"), 0o600))
	sources, err := applyEdits([]edit{after("a.go", "one", "half"), {"a.go", "two", "2"}}, root, "/modules")
	require.NoError(t, err)
	require.Equal(t, "one\nhalf\n2\n", sources[filepath.Join(root, "src/a.go")])

	_, err = applyEdits([]edit{{"a.go", "three", ""}}, root, "/modules")
	require.ErrorContains(t, err, `a.go has "three" 0 times`)
	_, err = applyEdits([]edit{{"b.go", "one", ""}}, root, "/modules")
	require.ErrorContains(t, err, "b.go")
	_, err = applyEdits(nil, root, filepath.Dir(root))
	require.ErrorContains(t, err, "is in the module cache")
}
