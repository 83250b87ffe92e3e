package inspect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/crypto/ssh"

	"muster/cmd/internal/child/sshd"
	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/daemon"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// These are the bounds of the exponential backoff between attempts to reach a rank.
const minForwardPause, maxForwardPause = 100 * time.Millisecond, 3 * time.Second

func NewForward(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use:   "forward JOB[/RANK] [LOCAL:]PORT",
		Short: "Forward a local port to a rank's machine",
		Long: `Forward a port on 127.0.0.1 to a port on the machine where a rank is running. If you omit RANK, rank
0 is used. LOCAL defaults to PORT, and 0 picks a free port. Any user on this machine can connect to
the local port.

If another user's job is listening on PORT, the connection is refused, and the command prints the
ports that your job is listening on.

The command requires the same permissions as 'muster exec'. It waits for the rank to start,
reconnects when the rank restarts or moves, and exits with code 0 when the job ends. If you specify
--timeout, it limits the whole command.

` + lookup.TargetHelp,
		Example: `  muster forward train 6006
  muster forward train/1 0:8888`,
		Args: base.ExactArgs("a job", "a port"),
		RunE: func(cmd *cobra.Command, args []string) error {
			start, badTarget := sshStart(args[0])
			local, remote, badPorts := parsePorts(args[1])
			if err := cmp.Or(badTarget, badPorts); err != nil {
				return err
			}
			listener, err := net.Listen("tcp4", fmt.Sprint("127.0.0.1:", local))
			if errno, ok := errors.AsType[syscall.Errno](err); ok {
				return fmt.Errorf("cannot listen on port %d here: %w; give another as LOCAL:%d, or 0:%[3]d for a free one", local, errno, remote)
			} else if err != nil {
				return err
			}
			defer listener.Close()
			return c.Wait(cmd, func(ctx, requestCtx context.Context, cluster *client.Cluster) error {
				f := &forward{
					cluster: cluster, timeout: c.Timeout, rank: start.Rank, port: remote,
					listener: listener, accepted: make(chan net.Conn), log: cmd.ErrOrStderr(),
				}
				if err := f.find(requestCtx, start.World); err != nil {
					return err
				}
				return f.run(ctx)
			})
		},
	}
}

func parsePorts(arg string) (local, remote uint16, _ error) {
	localText, remoteText, both := strings.Cut(arg, ":")
	if !both {
		remoteText = localText
	}
	from, badFrom := strconv.ParseUint(localText, 10, 16)
	to, badTo := strconv.ParseUint(remoteText, 10, 16)
	if badFrom != nil || badTo != nil || to == 0 {
		return 0, 0, parse.Usagef("%.80q is not a valid port: give 1 to 65535, or LOCAL:PORT such as 8000:6006", arg)
	}
	return uint16(from), uint16(to), nil
}

// forward is a running `muster forward`. It starts an SSH server beside the rank, tunnels all local
// connections through that server, and starts a new server whenever the rank restarts.
type forward struct {
	cluster  *client.Cluster
	timeout  time.Duration            // of one call
	job      *musterv1.FindJobRequest // with the generation, since a later job may have the same name
	rank     uint32
	port     uint16
	listener net.Listener
	accepted chan net.Conn // while the rank is away, connections wait in the kernel
	reached  bool          // The rank has been reached at least once.

	mu       sync.Mutex // guards log and lastLine
	log      io.Writer
	lastLine string // the line that report has printed last
}

// report prints a line for the user, unless it repeats the previous line.
func (f *forward) report(format string, args ...any) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if line := render.OneLine(fmt.Sprintf(format, args...)); line != f.lastLine {
		f.lastLine = line
		fmt.Fprintln(f.log, "muster:", line)
	}
}

// find sets f.job. It refuses a job that has ended, or that has several worlds.
func (f *forward) find(ctx context.Context, name string) error {
	found, err := lookup.Find(ctx, f.cluster, name)
	if err != nil {
		return err
	}
	f.job = &musterv1.FindJobRequest{Name: client.FoundName(found), Generation: found.GetJob().GetGeneration()}
	if _, ended := client.FoundOutcome(found); ended {
		return fmt.Errorf("%s has ended; see 'muster logs %[1]s'", f.job.Name)
	}
	if job := lookup.Job(ctx, f.cluster, &musterv1.JobsRequest{Job: f.job.Name}); job != nil && !lookup.HasOneWorld(job.Jobs[0]) {
		return lookup.SeveralWorlds(job.Jobs[0])
	}
	return nil
}

// run follows the rank until its job ends.
func (f *forward) run(ctx context.Context) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	go f.accept(ctx)
	for pause := minForwardPause; ; pause = min(2*pause, maxForwardPause) {
		began := time.Now()
		err := f.serve(ctx)
		if f.isFinal(err) {
			return err
		}
		if time.Since(began) > maxForwardPause {
			pause = minForwardPause
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return fmt.Errorf("forward: %w", ctx.Err())
		}
		found, findErr := f.cluster.FindJob(ctx, f.job) // This call blocks while the servers are down.
		if _, ended := client.FoundOutcome(found); ended || lookup.IsNotFound(findErr) {
			f.report("%s has ended", f.job.Name)
			return nil
		}
		if ctx.Err() == nil {
			f.report("waiting to forward: %s", withoutExecPrefix(err))
		}
	}
}

// isFinal reports whether waiting cannot mend an error.
func (f *forward) isFinal(err error) bool {
	switch refusal := client.RefusalOf(err); refusal.GetReason() {
	case musterv1.Reason_REASON_NOT_ALLOWED, musterv1.Reason_REASON_UNKNOWN_CALLER, musterv1.Reason_REASON_UNSUPPORTED,
		musterv1.Reason_REASON_INVALID:
		return true
	case musterv1.Reason_REASON_NOT_FOUND:
		return refusal.Field == "rank" && !f.reached // A rank that once existed may return to an elastic world.
	case musterv1.Reason_REASON_CONTRADICTS:
		return refusal.Field == "ssh"
	}
	return errors.Is(err, errServerFailed)
}

func (f *forward) accept(ctx context.Context) {
	for {
		conn, err := f.listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		} else if err != nil {
			f.report("%v; close some connections", err)
			time.Sleep(minForwardPause)
			continue
		}
		select {
		case f.accepted <- conn:
		case <-ctx.Done():
			_ = conn.Close()
		}
	}
}

var errServerFailed = errors.New("the rank's SSH server has failed")

// serve forwards connections until the SSH server beside the rank ends, and returns the reason.
func (f *forward) serve(ctx context.Context) error {
	requestCtx, cancel := context.WithTimeout(ctx, f.timeout)
	defer cancel()
	start := &musterv1.ExecStart{World: f.job.Name, Rank: f.rank, Ssh: true}
	running, err := (&execFlags{start: start}).begin(requestCtx, f.cluster)
	if err != nil {
		return err
	}
	defer running.Close()
	// The server speaks SSH on its standard output, which printOneRank copies into this pipe.
	in, out := io.Pipe()
	defer in.Close()
	ended := make(chan error, 1)
	go func() {
		defer out.Close()
		err := printOneRank(ctx, running, start.World, out, io.Discard)
		if code, hasExited := errors.AsType[base.SilentExit](err); hasExited && code < daemon.SignalExit {
			err = fmt.Errorf("%w (%v); 'muster ssh-proxy %s.%d' shows why", errServerFailed, err, start.World, f.rank)
		}
		ended <- cmp.Or(err, io.ErrUnexpectedEOF)
	}()
	// The cluster has authenticated the host, so its key needs no check.
	conn, channels, requests, err := ssh.NewClientConn(sshd.Conn(in, running), "",
		&ssh.ClientConfig{HostKeyCallback: ssh.InsecureIgnoreHostKey()})
	if err != nil {
		_ = running.CloseInput()
		return <-ended
	}
	// The SSH client refuses all requests of the server. If the connection fails, closing the server's
	// input ends the server too.
	server := ssh.NewClient(conn, channels, requests)
	go func() {
		_ = server.Wait()
		_ = running.CloseInput()
	}()
	f.reached = true
	f.announce(requestCtx, start.World)
	for {
		select {
		case err := <-ended:
			return err
		case local := <-f.accepted:
			go f.carry(server, local)
		}
	}
}

// carry forwards one local connection until it ends.
func (f *forward) carry(server *ssh.Client, local net.Conn) {
	defer local.Close()
	reportStall := func() {
		f.report("the client at %s has not read for a minute, so its connection is blocked; resume or close it", local.RemoteAddr())
	}
	err := sshd.Forward(server, watchedConn{local, watchWrites(local, reportStall)}, f.port)
	if refusal, ok := errors.AsType[*ssh.OpenChannelError](err); ok {
		f.report("%.500s", refusal.Message)
	}
}

func (f *forward) announce(ctx context.Context, world string) {
	where := ""
	if _, view, _ := lookup.World(ctx, f.cluster, world, f.rank); len(view.GetProcs()) > 0 {
		where = ", on " + view.Procs[0].GetMachine()
	}
	f.report("http://%s leads to port %d beside rank %d of %s%s", f.listener.Addr(), f.port, f.rank, f.job.Name, where)
}
