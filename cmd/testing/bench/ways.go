package main

import (
	"bufio"
	"cmp"
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/creack/pty"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/internal/bench/load"
	"muster/cmd/internal/bench/members"
	"muster/cmd/internal/bench/scratch"
	"muster/cmd/testing/rig"
)

// waysSetup writes the configurations of ssh and of an sshd at the port $1, which accepts only a
// new key. The host "sshd" has OpenSSH's default cipher, and "sshd-gcm" has that of Muster.
const waysSetup = `"$0" submit --name job -- sleep 100000; "$0" world wait job --for live; "$0" ssh-config >ssh.conf
ssh-keygen -q -t ed25519 -N '' -f key
[ "$(id -u)" != 0 ] || mkdir -p /run/sshd
printf '%s\n' "ListenAddress 127.0.0.1:$1" "HostKey $PWD/key" "AuthorizedKeysFile $PWD/key.pub" 'AuthenticationMethods publickey' \
	'StrictModes no' 'PidFile none' 'Subsystem sftp internal-sftp' "SetEnv HOME=$PWD" >sshd.conf
printf '%s\n' 'Host sshd*' 'HostName 127.0.0.1' "Port $1" 'IdentityFile key' 'IdentityAgent none' 'StrictHostKeyChecking no' \
	'UserKnownHostsFile /dev/null' 'LogLevel ERROR' 'Host sshd-gcm' 'Ciphers aes128-gcm@openssh.com' >>ssh.conf`

const waysJob = "job.muster"

// ways measures SSH into a job, and `muster shell`.
type ways struct {
	*cluster.Cluster
	rounds, streams int
	bytes           int64
	duration        time.Duration
}

func (w *ways) flags() *flag.FlagSet {
	flags := flag.NewFlagSet("ways", flag.ExitOnError)
	flags.IntVar(&w.rounds, "rounds", 5, "number of copies, shells and killed leaders")
	flags.IntVar(&w.streams, "streams", 100, "number of streams that copy at a time")
	flags.Int64Var(&w.bytes, "bytes", 512<<20, "size of the file for scp")
	flags.DurationVar(&w.duration, "duration", 15*time.Second, "how long commits are measured, without the streams and with them")
	return flags
}

func (w *ways) command(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir = w.Dir
	cmd.Env = append(append(cmd.Environ(), w.Env...), "MUSTER_SERVERS="+strings.Join(w.Addresses, ","), "HOME="+w.Dir)
	return cmd
}

func (w *ways) call(ctx context.Context, program string, args ...string) error {
	if out, err := w.command(ctx, program, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", program, err, out)
	}
	return nil
}

func (w *ways) run(ctx context.Context) error {
	return onCluster(ctx, 20*time.Minute, nil, func(ctx context.Context, c *cluster.Cluster, m *members.Client) error {
		w.Cluster = c
		agents, err := startAgents(ctx, c, 1, c.Dir, "--slots", "4")
		if err != nil {
			return err
		}
		defer func() { _ = agents[0].Terminate(ctx) }()
		streams := func(ctx context.Context) error { return w.measureStreams(ctx, m) }
		for _, step := range []func(context.Context) error{w.startSSHD, w.compare, streams, w.measurePause, w.measurePrompt} {
			if err := step(ctx); err != nil {
				return err
			}
		}
		return nil
	})
}

func (w *ways) startSSHD(ctx context.Context) error {
	free, err := scratch.FreeAddresses(1)
	if err != nil {
		return err
	}
	if err := w.call(ctx, "sh", "-ec", waysSetup, w.Muster, strings.TrimPrefix(free[0], "127.0.0.1:")); err != nil {
		return err
	}
	if _, err := w.Group.Start("sshd", exec.Command("/usr/sbin/sshd", "-De", "-f", filepath.Join(w.Dir, "sshd.conf"))); err != nil {
		return fmt.Errorf("%w; install openssh-server", err)
	}
	return w.Await(ctx, "sshd", func(ctx context.Context) (bool, error) {
		return w.call(ctx, "ssh", "-Fssh.conf", "sshd", "true") == nil, nil
	})
}

// timeEach calls do n times, each time after a pause.
func timeEach(n int, pause time.Duration, do func() error) (_ load.Summary, err error) {
	var samples []time.Duration
	for len(samples) < n && err == nil {
		time.Sleep(pause)
		start := time.Now()
		err = do()
		samples = append(samples, time.Since(start))
	}
	return load.Summarize(samples), err
}

// compare removes each copy at once, so that it need not reach the disk.
func (w *ways) compare(ctx context.Context) error {
	file := filepath.Join(w.Dir, "large", "weights")
	if err := writeRandom(filepath.Dir(file), w.bytes); err != nil {
		return err
	}
	rows := [][]string{{"SERVER", "SCP UP", "SCP DOWN", "ECHO", "ECHO"}, {"", "MB/s", "MB/s", "p50 ms", "p99 ms"}}
	for _, host := range []string{"sshd", "sshd-gcm", waysJob} {
		row := []string{host}
		for _, ends := range [][2]string{{file, host + ":" + file + ".copy"}, {host + ":" + file, file + ".copy"}} {
			took, err := timeEach(w.rounds, 0, func() error {
				return cmp.Or(w.call(ctx, "scp", "-Fssh.conf", ends[0], ends[1]), os.Remove(file+".copy"))
			})
			if err != nil {
				return err
			}
			row = append(row, rig.Number(float64(w.bytes)/1000/took.P50))
		}
		if err := w.withEcho(ctx, host, func(echo func() error) error {
			took, err := timeEach(500, 2*time.Millisecond, echo)
			rows = append(rows, append(row, rig.Number(took.P50), rig.Number(took.P99)))
			return err
		}); err != nil {
			return err
		}
	}
	rig.Table(os.Stdout, rows)
	return nil
}

// withEcho opens a terminal on a host. echo types a key, and waits for it.
func (w *ways) withEcho(ctx context.Context, host string, do func(echo func() error) error) error {
	cmd := w.command(ctx, "ssh", "-Fssh.conf", "-tt", host, "stty raw -echo; printf '>'; exec cat")
	return atPrompt(cmd, ">", func(terminal *os.File) error {
		return do(func() error {
			_, unsent := terminal.WriteString("x")
			_, err := terminal.Read(make([]byte, 1))
			return cmp.Or(unsent, err)
		})
	})
}

// atPrompt runs a command in a terminal, calls do after one of some characters, and ends it.
func atPrompt(cmd *exec.Cmd, characters string, do func(terminal *os.File) error) error {
	terminal, err := pty.Start(cmd)
	if err != nil {
		return err
	}
	defer func() { _, _ = terminal.Close(), cmd.Wait() }()
	for shown, from := "", bufio.NewReader(terminal); !strings.ContainsAny(shown, characters); {
		next, _, err := from.ReadRune()
		if err != nil {
			return fmt.Errorf("%v shows no prompt: %q", cmd.Args, shown)
		}
		shown += string(next)
	}
	return do(terminal)
}

func (w *ways) measurePause(ctx context.Context) error {
	return w.withEcho(ctx, waysJob, func(echo func() error) error {
		var samples []time.Duration
		for range w.rounds {
			leader, err := w.Leader(ctx)
			if err := cmp.Or(err, load.Sleep(ctx, idleTime)); err != nil {
				return err
			}
			start := time.Now()
			err = cmp.Or(leader.Process.Kill(), echo())
			samples = append(samples, time.Since(start))
			if err := cmp.Or(err, w.StartServer(leader), w.AwaitHealthy(ctx)); err != nil {
				return err
			}
		}
		printSpread("From the kill of the leader to the next echo", samples)
		return nil
	})
}

func (w *ways) measurePrompt(ctx context.Context) error {
	var samples []time.Duration
	for range w.rounds {
		time.Sleep(idleTime)
		start := time.Now()
		if err := atPrompt(w.command(ctx, w.Muster, "shell"), "$#%", func(*os.File) error {
			samples = append(samples, time.Since(start))
			return nil
		}); err != nil {
			return err
		}
	}
	printSpread("From `muster shell` to its prompt", samples)
	return nil
}

func printSpread(what string, samples []time.Duration) {
	took := load.Summarize(samples)
	fmt.Printf("%s: p50 %s ms, max %s ms\n", what, rig.Number(took.P50), rig.Number(took.Max))
}

type byteCounter struct{ atomic.Int64 }

func (c *byteCounter) Write(p []byte) (int, error) {
	c.Add(int64(len(p)))
	return len(p), nil
}

// startStream connects, and copies in both directions from the end of gate to that of ctx.
func (w *ways) startStream(ctx, gate context.Context, copied io.Writer, ended *atomic.Int64) error {
	// Real callers have their own machines. Here they would starve the servers to fill their buffers.
	cmd := w.command(ctx, "nice", "-n19", "ssh", "-Fssh.conf", waysJob, "echo; exec cat")
	in, noInput := cmd.StdinPipe()
	out, noOutput := cmd.StdoutPipe()
	if err := cmp.Or(noInput, noOutput, cmd.Start()); err != nil {
		return err
	}
	if _, err := out.Read(make([]byte, 1)); err != nil {
		return fmt.Errorf("ssh: %w", cmp.Or(cmd.Wait(), err))
	}
	context.AfterFunc(gate, func() {
		for zeros, err := make([]byte, 64<<10), error(nil); err == nil; {
			_, err = in.Write(zeros)
		}
	})
	go func() {
		_, _ = io.Copy(copied, out)
		_ = cmd.Wait()
		ended.Add(1)
	}()
	return nil
}

// measureStreams times joins, each of which is a commit.
func (w *ways) measureStreams(ctx context.Context, m *members.Client) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	leader, noLeader := w.Leader(ctx)
	world, err := m.NewWorld(ctx, time.Minute, 10*time.Minute)
	if err := cmp.Or(noLeader, err); err != nil {
		return err
	}
	writes := &load.Repeater{Pause: 10 * time.Millisecond}
	go writes.Run(ctx, func(ctx context.Context, n int) bool {
		_, err := m.Join(ctx, world, n)
		return err == nil
	})
	rows := [][]string{{"STREAMS", "EACH WAY", "COMMIT", "COMMIT", "LEADER", "EXPIRIES"}, {"", "MB/s", "p50 ms", "p99 ms", "peak MiB", ""}}
	for _, streams := range []int{0, w.streams} {
		var copied byteCounter
		var ended atomic.Int64
		gate, open := context.WithCancel(ctx)
		for i := 0; i < streams && err == nil; i++ {
			err = w.startStream(ctx, gate, &copied, &ended)
		}
		open()
		span := load.Span{Start: time.Now(), End: time.Now().Add(w.duration)}
		if err := cmp.Or(err, load.Sleep(ctx, w.duration), writes.Flow(ctx, time.Now())); err != nil {
			return err
		}
		rate, took, expiries := float64(copied.Load())/1e6/time.Since(span.Start).Seconds(), latencies(writes, span), 0.0
		for _, url := range w.URLs() {
			metrics, err := rig.Metrics(ctx, url)
			if err != nil {
				return err
			}
			expiries += metrics["muster_expiries_total"]
		}
		rows = append(rows, []string{
			fmt.Sprint(int64(streams)-ended.Load(), " of ", streams), rig.Number(rate), rig.Number(took.P50), rig.Number(took.P99),
			rig.Number(rig.MemoryMiB(leader.Process.PID(), "VmHWM")), fmt.Sprint(expiries),
		})
	}
	rig.Table(os.Stdout, rows)
	return nil
}
