package agent

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/child/container"
	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/images"
	"muster/cmd/internal/host/logs"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/statedir"
	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
)

var recordSpecs = flag.Bool("record-specs", false, "write testdata/specs.txt instead of comparing with it")

// A mix is a kind of rank, followed by some of the mixOptions.
type mix []string

var (
	mixKinds   = []string{"plain", "mpirun", "mpirun-holder", "mpirun-idle", "batch-head", "batch-worker"}
	mixOptions = []string{"launcher", "user", "image", "standby", "script", "collectives"}
)

func (m mix) has(prefix string) bool {
	return slices.ContainsFunc(m, func(word string) bool { return strings.HasPrefix(word, prefix) })
}

func (m mix) isValid() bool {
	if m.has("launcher") && (m.has("user") || m.has("batch")) {
		return false
	}
	return !m.has("standby") || m.has("plain")
}

// The file lists for each mix how its Spec differs from that of the mix without its last option. A
// kind without options is compared with the plain one.
func TestStart_SpecsAreAsRecorded(t *testing.T) {
	need.RealTime(t) // the host has a lease
	var all strings.Builder
	var visit func(m mix, options, before []string) []string
	visit = func(m mix, options, before []string) (lines []string) {
		name := strings.Join(m, " ")
		require.True(t, t.Run(name, func(t *testing.T) { lines = specOfMix(t, m) }))
		fmt.Fprintf(&all, "# %s\n%s%s\n", name, linesOnlyIn(before, lines, "-"), linesOnlyIn(lines, before, "+"))
		for i, option := range options {
			if wider := append(slices.Clone(m), option); wider.isValid() {
				visit(wider, options[i+1:], lines)
			}
		}
		return lines
	}
	plain := visit(mixKinds[:1], mixOptions, nil)
	for _, kind := range mixKinds[1:] {
		visit(mix{kind}, mixOptions, plain)
	}

	const path = "testdata/specs.txt"
	if *recordSpecs {
		require.NoError(t, os.WriteFile(path, []byte(all.String()), 0o644))
	}
	recorded, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Equal(t, string(recorded), all.String(), "if the change is intended, run this test with -record-specs")
}

func linesOnlyIn(lines, others []string, sign string) (text string) {
	for _, line := range lines {
		if !slices.Contains(others, line) {
			text += sign + line + "\n"
		}
	}
	return text
}

func (m mix) order() *musterv1.SpawnOrder {
	o := &musterv1.SpawnOrder{
		Proc: &musterv1.ProcRef{World: "w"}, ClusterId: "c", Generation: 7, Created: 5, Attempt: 2, AttemptKey: []byte("key"),
		WorldSize: 4, LocalWorldSize: 2, Places: 2, MasterAddress: "127.0.0.1", MasterPort: 1, MpirunSlots: []uint32{2, 2},
		ProcTimeoutNs: int64(9 * time.Second), RelaysPmi: true, LogFile: "/out", ErrorFile: "/err", SharesErrorFile: true,
		Devices: []string{"3"}, OnlyDevices: true, Ulimits: &musterv1.Ulimits{Umask: proto.Uint32(0o27)},
		Resources: &musterv1.Resources{MilliCpus: 2000, MemoryBytes: 1 << 30},
		Exec: &musterv1.Exec{
			Program: "python", Args: []string{"train.py"}, StopSignal: uint32(syscall.SIGUSR1), SignalTo: musterv1.Exec_SIGNAL_TO_GROUP,
			Mpirun: m.has("mpirun"), Steps: m.has("batch"), Standby: m.has("standby"), WatchCollectives: m.has("collectives"),
		},
	}
	if m.has("mpirun") {
		o.Exec.Program = "mpirun"
	}
	if m.has("batch") {
		o.WorldSize, o.LocalWorldSize = 2, 1
	}
	switch m[0] {
	case "mpirun-idle":
		o.Proc.Rank, o.LocalRank = 1, 1
	case "mpirun-holder", "batch-worker":
		o.Proc.Rank, o.Place = o.LocalWorldSize, 1
	}
	if m.has("image") {
		o.Exec.Image = &musterv1.Image{Name: "torch"}
	}
	if m.has("script") {
		o.Exec.Script = "train.py"
		o.Environment = &musterv1.Environment{Script: []byte("pass\n")}
	}
	return o
}

// specOfMix returns the Spec that reaches the machine, without what depends on chance or on the
// machine.
func specOfMix(t *testing.T, m mix) []string {
	top := isolateProcess(t)
	recorder := specRecorder{machine.Local(), make(chan keeper.Spec, 1)}
	order := &musterv1.Order{Id: 1, Proc: theHost, What: &musterv1.Order_Spawn{Spawn: m.order()}}
	l, _ := startAgentWith(t, []*musterv1.Order{order}, func(cfg *Config) {
		cfg.Output, cfg.Images, cfg.Advertise = logs.Store{Dir: top + "/logs"}, readyImages{}, "127.0.0.1"
		stateDir := top + "/state"
		if m.has("launcher") {
			stateDir, cfg.Exec = "", m.order().Exec
			cfg.Offer.Worlds = []*musterv1.ReservedWorld{{World: "w"}}
		}
		if m.has("user") {
			own := syscall.Credential{Uid: uint32(os.Geteuid()), Gid: uint32(os.Getegid())}
			cfg.User = &machine.User{Name: "jobs:jobs", Home: "/", Credential: own}
		}
		var err error
		cfg.State, err = statedir.On(recorder, stateDir)
		require.NoError(t, err)
	})
	var spec keeper.Spec
	select {
	case spec = <-recorder.specs:
	case <-time.After(patience):
		require.FailNow(t, "the agent has started no keeper")
	}

	self, err := os.Executable()
	require.NoError(t, err)
	text := strings.NewReplacer(self, "MUSTER", top, "TOP", l.address, "SERVER").Replace(describeSpec(spec))
	for _, v := range varyingTexts {
		text = v.pattern.ReplaceAllString(text, v.placeholder)
	}
	return strings.Split(text, "\n")
}

var varyingTexts = []struct {
	pattern     *regexp.Regexp
	placeholder string
}{
	{regexp.MustCompile(`TOP/[\w/-]+/muster([" \n])`), "MUSTER$1"}, // a copy, if the user cannot run the original
	{regexp.MustCompile(`TOP/muster-[a-z2-7]{7}/[a-z2-7]{10}\b`), "SCRATCH/world"},
	{regexp.MustCompile(`TOP/muster-[a-z2-7]{7}\b`), "SCRATCH"},
	{regexp.MustCompile(`(TOP/muster-(rank|progress)-)[\w-]+`), "${1}N"},
	{regexp.MustCompile(`(7\.5\.c\.|"[UG]id":|StartBy )\d+`), "${1}N"},
	{regexp.MustCompile(`(begins at |"Hook":"|MUSTER_RUN=)[^"\n]+`), "${1}X"},
}

// isolateProcess gives this process fixed variables, and a new working and temporary directory.
func isolateProcess(t *testing.T) (dir string) {
	dir, err := os.MkdirTemp("/tmp", "specs") // every user must be able to reach it
	require.NoError(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	require.NoError(t, os.Chmod(dir, os.ModeSticky|0o777))
	t.Chdir(dir)
	for _, variable := range os.Environ() {
		name, _, _ := strings.Cut(variable, "=")
		t.Setenv(name, "") // to restore it
	}
	os.Clearenv()
	t.Setenv("TMPDIR", dir)
	t.Setenv("PYTHONPATH", "/lib")
	t.Setenv("SSH_AUTH_SOCK", "/login")
	return dir
}

// describeSpec returns a line for each field that is set, and for each variable.
func describeSpec(spec keeper.Spec) string {
	var lines []string
	for field, value := range reflect.ValueOf(spec).Fields() {
		if value.IsZero() || field.Name == "Env" {
			continue
		}
		text, _ := json.Marshal(value.Interface())
		if words, isList := value.Interface().(keeper.Strings); isList {
			text = fmt.Appendf(nil, "%q", words)
		}
		lines = append(lines, field.Name+" "+string(text))
	}
	return strings.Join(append(lines, spec.Env...), "\n")
}

// specRecorder is a machine that starts nothing.
type specRecorder struct {
	machine.Machine
	specs chan keeper.Spec
}

func (r specRecorder) Start(spec keeper.Spec, _ string, _ *keeper.Files) (machine.Program, error) {
	select {
	case r.specs <- spec:
	default:
	}
	return nil, errors.New("only recorded")
}

func (specRecorder) Find([]machine.Program) []machine.Stray { return nil }

// readyImages is an images.Engine that has every image.
type readyImages struct{ images.Engine }

func (readyImages) Open(images.Host) ([]images.Container, error) { return nil, nil }

func (readyImages) Start(_ context.Context, r images.Request) (images.Container, error) {
	info := container.Info{Container: keeper.Container{Pid: 99, Image: "torch"}, Env: []string{"PATH=/image/bin"}}
	c := readyContainer{record: images.Record{Key: r.Key(), World: r.World, Info: info}}
	c.alive, c.kill = context.WithCancel(context.Background())
	return c, nil
}

type readyContainer struct {
	record images.Record
	alive  context.Context
	kill   context.CancelFunc
}

func (c readyContainer) Record() images.Record { return c.record }
func (c readyContainer) Kill()                 { c.kill() }
func (c readyContainer) Wait()                 { <-c.alive.Done() }
func (readyContainer) Remove()                 {}
