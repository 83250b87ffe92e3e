package process

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/creack/pty"
	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/ssh"
	"golang.org/x/net/proxy"

	"muster/cmd/internal/bench/local"
	"muster/cmd/internal/bench/scratch"
	"muster/cmd/internal/child/sshd"
	"muster/cmd/testing/need"
)

// laptop runs lines of a shell in a directory. Its ssh, scp, sftp and rsync read only the output of
// `muster ssh-config`.
type laptop struct {
	dir string
	env []string
}

// newLaptop installs muster at a path that needs quoting.
func newLaptop(t *testing.T, c *Cluster, env ...string) laptop {
	t.Helper()
	need.Command(t, "install openssh-client", "ssh", "-V")
	need.Command(t, "install rsync", "rsync", "--version")
	l := laptop{t.TempDir(), slices.Concat(os.Environ(), env, []string{"SHELL=/bin/sh", "TERM=vt100", "RSYNC_RSH=ssh -F config"})}
	link := filepath.Join(l.dir, "it's 100%h muster")
	require.NoError(t, os.Symlink(Binary(t), link))
	config := printed(t, exec.Command(link, "ssh-config", "--servers", c.Addresses()))
	config += "\nHost *\nProxyCommand false\nIdentityAgent none\nIdentityFile none\n" // no name leads to the network
	require.NoError(t, os.WriteFile(filepath.Join(l.dir, "config"), []byte(config), 0o600))
	return l
}

func (l laptop) start(t *testing.T, line string, prepare ...func(*exec.Cmd)) *caller {
	t.Helper()
	const aliases = "alias ssh='ssh -F config' scp='scp -F config' sftp='sftp -F config' exec='exec '\n"
	e := &caller{Cmd: exec.Command("sh", "-ec", aliases+line), t: t}
	e.Dir, e.Env, e.Stdout, e.Stderr, e.SysProcAttr, e.WaitDelay = l.dir, l.env, &e.out, &e.errs, local.Attributes(), patience
	for _, change := range prepare {
		change(e.Cmd)
	}
	require.NoError(t, e.Start())
	t.Cleanup(func() {
		if e.ProcessState == nil {
			_ = syscall.Kill(-e.Process.Pid, syscall.SIGKILL)
			_ = e.Wait()
		}
	})
	return e
}

// prints requires that a line succeeds without a message.
func (l laptop) prints(t *testing.T, line, want string) {
	t.Helper()
	e := l.start(t, line)
	e.ends(0, "^$")
	require.Equal(t, want, strings.TrimSpace(e.out.String()), line)
}

// refused requires that ssh fails with one line of Muster.
func (l laptop) refused(t *testing.T, host, pattern string) {
	t.Helper()
	l.start(t, "ssh "+host+" true").ends(255, `^muster: .*(`+pattern+`).*\n((kex_exchange|Connection closed).*\n)*$`)
}

func (l laptop) window(t *testing.T, line string) *window {
	t.Helper()
	ours, theirs, err := pty.Open()
	if err != nil {
		t.Skip("no pseudo-terminals:", err)
	}
	w := &window{ours: ours, theirs: theirs}
	t.Cleanup(func() { _, _ = theirs.Close(), ours.Close() })
	go func() { _, _ = io.Copy(&w.shown, ours) }()
	w.caller = l.start(t, line, func(cmd *exec.Cmd) {
		cmd.Stdin, cmd.Stdout = theirs, theirs
		cmd.SysProcAttr.Setpgid, cmd.SysProcAttr.Setsid, cmd.SysProcAttr.Setctty = false, true, true
	})
	return w
}

func noise(size int64) io.Reader { return io.LimitReader(rand.NewChaCha8([32]byte{}), size) }

func writeNoise(t *testing.T, path string, size int64) {
	file, err := os.Create(path)
	require.NoError(t, err)
	_, err = io.Copy(file, noise(size))
	require.NoError(t, errors.Join(err, file.Close()))
}

func checksum(r io.Reader) []byte {
	sum := sha256.New()
	_, _ = io.Copy(sum, r)
	return sum.Sum(nil)
}

// serveChecksums responds to each connection only after its input has ended.
func serveChecksums(t *testing.T, network, address string) (port string) {
	listener, err := net.Listen(network, address)
	require.NoError(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			go func() {
				defer conn.Close()
				_, _ = conn.Write(checksum(conn))
			}()
		}
	}()
	_, port, _ = net.SplitHostPort(listener.Addr().String())
	return port
}

// requireChecksum sends more than the window of a channel to serveChecksums.
func requireChecksum(t *testing.T, via proxy.Dialer, address string) {
	t.Helper()
	const size = 5 << 19
	conn, err := via.Dial("tcp", address)
	require.NoError(t, err)
	defer conn.Close()
	require.NoError(t, conn.SetDeadline(time.Now().Add(patience)))
	_, err = io.Copy(conn, noise(size))
	require.NoError(t, errors.Join(err, conn.(*net.TCPConn).CloseWrite()))
	got, err := io.ReadAll(conn)
	require.NoError(t, err)
	require.Equal(t, checksum(noise(size)), got)
}

// clientOfProxy connects through `muster ssh-proxy`, whose standard error goes to a new file.
func clientOfProxy(t *testing.T, c *Cluster, host, errorsPath string) *ssh.Client {
	t.Helper()
	errs, err := os.Create(errorsPath)
	require.NoError(t, err)
	defer errs.Close()
	cmd := exec.Command(Binary(t), "--servers", c.Addresses(), "ssh-proxy", host)
	cmd.Stderr, cmd.SysProcAttr = errs, local.Attributes()
	toServer, err := cmd.StdinPipe()
	require.NoError(t, err)
	fromServer, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	config := &ssh.ClientConfig{HostKeyCallback: ssh.InsecureIgnoreHostKey()}
	conn, channels, requests, err := ssh.NewClientConn(sshd.Conn(fromServer, toServer), "", config)
	require.NoError(t, err)
	return ssh.NewClient(conn, channels, requests)
}

// paramikoLogins begins with each method but "none".
const paramikoLogins = `
import paramiko, sys
for log_in in (
    lambda t: t.auth_publickey("ann", paramiko.ECDSAKey.generate()),
    lambda t: t.auth_password("ann", "any", fallback=False),
    lambda t: t.auth_interactive("ann", lambda *_: []),
):
    with paramiko.Transport(paramiko.ProxyCommand(sys.argv[1])) as transport:
        transport.start_client()
        log_in(transport)
        session = transport.open_session()
        session.exec_command("echo in")
        print(session.makefile().read().decode())
`

func TestSSH(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c, there := OneServer(t, "--lease", "10s"), t.TempDir()
	l := newLaptop(t, c, "THERE="+there)
	startHost(t, c, "a", "--slots", "8")
	c.create(t, "W", 2, "exec sleep 1000", "--cwd", there, "--env", "HOME="+there)
	c.wait(t, 0, "W", "live")
	writeNoise(t, filepath.Join(l.dir, "data"), 5<<19+1)

	t.Run("runs commands", func(t *testing.T) {
		l.prints(t, `ssh -o SetEnv=A=b W.1.muster 'echo $RANK $A $(pwd) ${MUSTER_TOKEN-no}'`, "1 b "+there+" no")
		l.start(t, "ssh W.muster 'echo oops >/dev/stderr; exit 7'").ends(7, "^oops\n$")
		l.start(t, "echo 'kill $$' | ssh -T W.muster").ends(128+int(syscall.SIGTERM), "^$")
		require.Regexp(t, `rank 1 exec: an SSH connection \(by `, c.history("W"))
	})
	t.Run("loses nothing when one direction ends first", func(t *testing.T) {
		l.prints(t, "ssh W.muster 'cat >in; cat in; cat in >&2 &' <data >out 2>errs; cmp data out; cmp data errs", "")
		l.start(t, "ssh W.muster 'exec >&- 2>&-; sleep 0.1; exit 3'").ends(3, "^$")
		l.prints(t, "ssh -tt W.muster 'trap \"\" HUP; sleep 1000 & seq 30000' | tail -n 1", "30000")
	})
	t.Run("has a terminal", func(t *testing.T) {
		w := l.window(t, "stty rows 31 cols 101 erase ^H; exec ssh W.muster")
		w.press("echo $TERM $(stty size) $(stty -a | grep -o ' erase = ..')\n")
		w.shows("vt100 31 101 erase = ^H")
		w.press(`exec sh -c 'trap "exit 9" INT; while sleep 0.05; do stty size; done'` + "\r")
		require.NoError(t, pty.Setsize(w.ours, &pty.Winsize{Rows: 50, Cols: 132}))
		w.shows("50 132")
		w.press("\x03")
		w.ends(9, "")
	})
	t.Run("copies files", func(t *testing.T) {
		for _, tool := range []string{"scp", "scp -O", "rsync -a"} {
			l.prints(t, fmt.Sprintf(`%s data W.muster:up; %[1]s W.muster:up down; cmp data down; rm down "$THERE/up"`, tool), "")
		}
		l.prints(t, `printf '@%s\n' 'mkdir d' 'put data d/a' 'rename d/a d/b' 'get d/b' 'ls -1 d' | sftp -b - W.muster; cmp data b`, "d/b")
		l.prints(t, `printf '@%s\n' 'mkdir d/e' 'ln -s e d/l' '-rmdir d/b' '-rmdir d/l' 'rmdir d/e' 'ls -1 d' | sftp -b - W.muster 2>/dev/null`, "d/b\nd/l")
		l.prints(t, `mkdir -m 700 closed; cp data closed; scp -r closed W.muster:; cd "$THERE"; stat -c %a closed; ls closed`, "700\ndata")
		l.start(t, "scp W.muster:none .").ends(1, "No such file")
	})
	t.Run("forwards ports and sockets", func(t *testing.T) {
		free, err := scratch.FreeAddresses(3)
		require.NoError(t, err)
		short, err := os.MkdirTemp("", "ssh")
		require.NoError(t, err)
		defer os.RemoveAll(short)
		port := serveChecksums(t, "tcp", "127.0.0.1:0")
		serveChecksums(t, "unix", short+"/s")
		e := l.start(t, fmt.Sprintf("ssh -T -L %s:localhost:%s -L %s:%s/s -D %s W.muster 'echo up; sleep 1000'",
			free[0], port, free[1], short, free[2]))
		c.in(t).Eventually("the session", func() bool { return e.out.String() == "up\n" })
		requireChecksum(t, proxy.Direct, free[0])
		requireChecksum(t, proxy.Direct, free[1])
		socks, err := proxy.SOCKS5("tcp", free[2], nil, proxy.Direct)
		require.NoError(t, err)
		requireChecksum(t, socks, "127.0.0.1:"+port)
		if conn, err := socks.Dial("tcp", "localhost:"+closedPort(t)); err == nil { // ssh may confirm it before it tries
			defer conn.Close()
		}
		c.in(t).Eventually("the reason", func() bool { return strings.HasPrefix(e.errs.String(), "muster: no program listens on port") })
	})
	t.Run("listens on loopback", func(t *testing.T) {
		e := l.start(t, "ssh -N -o LogLevel=INFO -R '*:0:127.0.0.1:"+serveChecksums(t, "tcp", "127.0.0.1:0")+"' -R 0 W.muster")
		allocated := regexp.MustCompile(`Allocated port (\d+) .*\n`)
		c.in(t).Eventually("both ports", func() bool { return len(allocated.FindAllString(e.errs.String(), -1)) == 2 })
		ports := allocated.FindAllStringSubmatch(e.errs.String(), -1)
		socks, err := proxy.SOCKS5("tcp", "127.0.0.1:"+ports[1][1], nil, proxy.Direct)
		require.NoError(t, err)
		requireChecksum(t, socks, "127.0.0.1:"+ports[0][1]) // through the second forward to the first
		l.start(t, "ssh -o ExitOnForwardFailure=yes -R "+ports[0][1]+" W.muster true").ends(255, `port \d+ is in use`)
	})
	t.Run("gives the reason for a refusal before the refusal", func(t *testing.T) {
		notes := filepath.Join(t.TempDir(), "notes")
		client := clientOfProxy(t, c, "W.muster", notes)
		used := "127.0.0.1:" + serveChecksums(t, "tcp", "127.0.0.1:0")
		for refusals := 1; refusals <= 200; refusals++ { // ssh may exit at any of them
			_, err := client.Listen("tcp", used)
			require.ErrorContains(t, err, "denied")
			printed, err := os.ReadFile(notes)
			require.NoError(t, err)
			require.Equal(t, refusals, strings.Count(string(printed), "is in use"))
		}
	})
	t.Run("admits paramiko by each method", func(t *testing.T) {
		need.Command(t, "install python3-paramiko", need.DebianPython, "-c", "import paramiko")
		proxyCommand := Binary(t) + " --servers " + c.Addresses() + " ssh-proxy W.muster"
		require.Equal(t, "in in in", strings.Join(strings.Fields(printed(t, exec.Command(need.DebianPython, "-c", paramikoLogins, proxyCommand))), " "))
	})
	t.Run("gives its reason to a client that discards its errors", func(t *testing.T) {
		l.start(t, "ssh -o ControlMaster=auto -o ControlPath=master -o ControlPersist=1 W.2.muster true").ends(255, "muster: .*has no rank 2")
	})
	t.Run("ends a command whose reader has gone", func(t *testing.T) {
		l.prints(t, "mkfifo open; ssh W.muster yes <>open | head -n 1", "y")
	})
	t.Run("blocks for a reader that stops, and ends with a client that is killed", func(t *testing.T) {
		dir := t.TempDir()
		e := l.start(t, "mkfifo unread; exec ssh W.muster 'echo $$ $PPID >"+dir+"/pids; exec yes' 1<>unread")
		processes := pids(t, c.in(t), dir, 2)
		l.prints(t, "ssh W.muster echo other", "other")
		if counts, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", processes[0])); err == nil {
			require.Regexp(t, `wchar: \d{1,7}\n`, string(counts))
		}
		require.NoError(t, e.Process.Kill())
		requireGone(t, c.in(t), processes)
	})
	t.Run("finds jobs by their names", func(t *testing.T) {
		c, file := c.in(t), filepath.Join(l.dir, "job.yaml")
		require.NoError(t, os.WriteFile(file, []byte("name: rl\nroles:\n  a: {command: sleep 1000}\n  b: {command: sleep 1000}\n"), 0o600))
		c.must("submit", "-f", file)
		c.must("submit", "--name", "sweep", "--array", "0-1", "--", "sleep", "1000")
		numbered := c.must("submit", "--", "sleep", "1000")
		for host, world := range map[string]string{"rl-b-0": "rl-b-0", "sweep-1.0": "sweep-1", strings.TrimPrefix(numbered, "sleep-"): numbered} {
			c.wait(t, 0, world, "live")
			l.prints(t, "ssh root@"+host+".muster printenv MUSTER_WORLD", world)
		}
		l.refused(t, "rl.muster", "name one of them, as rl-ROLE-REPLICA")
		l.refused(t, "sweep.muster", "name one of them, as sweep-INDEX")
		c.refuses("name one of them", "forward", "rl", "0:"+closedPort(t))
		l.refused(t, "w.muster", "there is no job w")
		l.refused(t, "W.2.muster", "has no rank 2")
		l.refused(t, "W.x.muster", "give JOB.muster or JOB.RANK.muster")
		l.refused(t, "'conf*.muster'", `"conf\*.muster" does not name a job`)
		for _, name := range []string{"a;touch run;", "$(touch run)", "`touch run`", "a'$(touch run)'"} {
			l.start(t, `ssh "$0.muster" true`, func(cmd *exec.Cmd) { cmd.Args = append(cmd.Args, name) }).ends(255, "")
			c.refuses("does not name a job", "ssh-proxy", name+".muster")
		}
		require.NoFileExists(t, filepath.Join(l.dir, "run"))
	})
	t.Run("says why a job cannot be entered", func(t *testing.T) {
		c := c.in(t)
		c.create(t, "closed", 2, "exec sleep 1000", "--on", "exec=no")
		l.refused(t, "closed.muster", "has no hosts now; see 'muster explain closed'")
		startHost(t, c, "closed", "--no-exec", "--label", "exec=no")
		c.wait(t, 0, "closed", "live")
		l.refused(t, "closed.muster", "--no-exec")
		c.refuses("--no-exec", "forward", "closed", "0:"+closedPort(t))
		e := l.start(t, "ssh W.muster 'echo up; sleep 1000'")
		c.Eventually("the session", func() bool { return e.out.String() == "up\n" })
		c.must("world", "stop", "W", "--wait")
		e.ends(255, "^muster: .*has ended")
		l.refused(t, "W.muster", "has ended; see 'muster logs W'")
	})
}

// TestSSH_People: the server has the rank's user, who cannot read the agent's binary, and admits
// only the owner.
func TestSSH_People(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	p, port := newPeoplePool(t), serveChecksums(t, "tcp", "127.0.0.1:0")
	ann := p.add(t, "ann", "--role", "user", "--unix-user", "ann")
	l := newLaptop(t, p.Cluster, ann.env...)
	host := p.host(t, "a", []string{"ann", "bob"})
	ann.create(t, "w", "echo $MUSTER_TOKEN >pass; exec sleep 1000", "--cwd", p.home("ann"))
	p.wait(t, 0, "w", "live")
	host.Kill()
	host.binary = filepath.Join(t.TempDir(), "muster")
	installedAgent{Program: host.Program}.install(Binary(t))
	host.Again()
	p.joined(host.Program)
	p.Eventually("the host's session", func() bool { code, _, _ := ann.muster(t, "exec", "w", "--", "test", "-s", "pass"); return code == 0 })

	l.prints(t, `scp config root@w.muster:; ssh -tt root@w.muster 'echo $(id -G; stat -c %u config $(tty); grep ^Uid /proc/$PPID/status)'`,
		"42000 42100 42001 42001 Uid: 42001 42001 42001 42001")
	l.start(t, "scp config w.muster:"+p.home("bob")).ends(1, "Permission denied")

	refused := func(by person, text string) {
		t.Helper()
		newLaptop(t, p.Cluster, by.env...).refused(t, "w.muster", text)
		code, _, errs := by.muster(t, "forward", "w", "0:"+port)
		require.Equal(t, 1, code)
		require.Regexp(t, text, errs)
	}
	withToken := func(token string) person {
		return person{pool: p, env: []string{"MUSTER_TOKEN=" + strings.TrimSpace(token)}}
	}
	refused(p.add(t, "bob", "--role", "user", "--unix-user", "bob"), "it belongs to ann")
	refused(withToken(p.must("access", "add", "cat", "--role", "operator", "--team", "audio", "--lasting")), "there is no")
	refused(withToken(ann.must(t, "exec", "w", "--", "cat", "pass")), "cannot exec|cannot look|role")

	dir := filepath.Join(p.public, "pids")
	open := l.start(t, "ssh w.muster 'mkdir "+dir+"; echo $$ >"+dir+"/1; echo up; exec sleep 1000'")
	forward := l.start(t, fmt.Sprintf("'%s' --servers %s forward w 0:%s", Binary(t), p.Addresses(), port))
	p.Eventually("both", func() bool { return open.out.String() == "up\n" && strings.Contains(forward.errs.String(), "leads to") })
	p.must("access", "revoke", "ann")
	open.ends(255, "^muster: ")
	forward.ends(93, "revoked")
	requireGone(t, p.Cluster, pids(t, p.Cluster, dir, 1))
	refused(ann, "revoked")
}
