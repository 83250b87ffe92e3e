package process

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/net/proxy"

	"muster/cmd/testing/need"
)

// notebook sends its name to each connection, and writes its port to a file of that name.
const notebook = `
import os, socket, sys
server = socket.create_server(("127.0.0.1", 0))
with open(os.environ["PUBLIC"] + "/" + sys.argv[1], "w") as file:
    print(server.getsockname()[1], file=file)
while True:
    with server.accept()[0] as conn:
        conn.sendall(sys.argv[1].encode())
`

// lineOf waits until a file in the public directory has a line.
func (p *peoplePool) lineOf(name string) string {
	var text []byte
	p.Eventually("a line in "+name, func() bool {
		text, _ = os.ReadFile(filepath.Join(p.public, name))
		return strings.HasSuffix(string(text), "\n")
	})
	return strings.TrimSpace(string(text))
}

// TestSSH_Colleagues: bob and cat share the account of --user. ann and dan have one Unix user.
func TestSSH_Colleagues(t *testing.T) {
	need.RealTime(t)
	need.Command(t, "install python3", need.DebianPython, "-V")
	need.Command(t, "install bash", "/bin/bash", "-c", ":")
	t.Parallel()
	p := newPeoplePool(t)
	ann, dan := p.add(t, "ann", "--role", "user", "--unix-user", "ann"), p.add(t, "dan", "--role", "user", "--unix-user", "ann")
	bob, cat := p.add(t, "bob", "--role", "user"), p.add(t, "cat", "--role", "user")
	anns, bobs := newLaptop(t, p.Cluster, ann.env...), newLaptop(t, p.Cluster, bob.env...)
	host := p.host(t, "a", []string{"ann"}, "--user", "nobody", "--separate-owners=false", "--label", "agent=a")
	p.host(t, "b", []string{"ann"}, "--user", "nobody", "--separate-owners=false", "--label", "agent=b")
	start := func(by person, job, agent string) (port string) {
		by.must(t, "submit", "--name", job, "--private", "--on", "agent="+agent, "--env", "PUBLIC="+p.public, "--env", "NOTEBOOK="+notebook,
			"--", need.DebianPython, "-S", "-c", notebook, job)
		p.Eventually("the start of "+job, func() bool { code, _, _ := by.muster(t, "exec", job, "--", "true"); return code == 0 })
		return p.lineOf(job)
	}
	const function, odd = "BASH_FUNC_module%%=() { echo loaded $1; }", "odd.name=kept"
	ann.env = append(ann.env, function, odd)
	ofAnn := start(ann, "ann-lab", "a")
	ofBob, ofDan := start(bob, "bob-lab", "a"), start(dan, "dan-lab", "a")

	t.Run("a forward leads to no job of a colleague", func(t *testing.T) {
		forward := func(port string) (running *caller, address string) {
			running = bobs.start(t, fmt.Sprintf("exec '%s' --servers %s forward bob-lab 0:%s", Binary(t), p.Addresses(), port))
			p.in(t).Eventually("the forward", func() bool { return strings.Contains(running.errs.String(), "leads to") })
			return running, strings.TrimPrefix(strings.Fields(running.errs.String())[1], "http://")
		}
		refusal := func(port string) string {
			return fmt.Sprintf("muster: port %s belongs to another person's job; yours listens on port %s: forward to that one", port, ofBob)
		}
		toAnn, address := forward(ofAnn)
		host.from = len(host.Log())
		host.Signal(syscall.SIGHUP)
		p.in(t).joined(host.Program)
		conn, err := proxy.Direct.Dial("tcp", address)
		require.NoError(t, err)
		defer conn.Close()
		p.in(t).Eventually("the refusal", func() bool { return strings.Contains(toAnn.errs.String(), refusal(ofAnn)) })

		ofCat := start(cat, "cat-lab", "b")
		cats := newLaptop(t, p.Cluster, cat.env...)
		cats.start(t, "ssh cat-lab.muster 'exec "+need.DebianPython+` -S -c "$NOTEBOOK" cat-command'`)
		for _, port := range []string{ofCat, p.lineOf("cat-command")} {
			bobs.start(t, "ssh -W localhost:"+port+" bob-lab.muster").ends(255, refusal(port))
		}
		bobs.prints(t, "ssh -W localhost:"+start(bob, "bob-other", "b")+" bob-lab.muster", "bob-other")
		bobs.prints(t, "ssh -W localhost:"+serveChecksums(t, "tcp", "127.0.0.1:0")+" bob-lab.muster | wc -c", "32")
		anns.start(t, "ssh -W localhost:"+ofDan+" ann-lab.muster").ends(255, "another person's job")
	})
	t.Run("a colleague does not reach my forwarded agent", func(t *testing.T) {
		const withAgent = `exec ssh-agent sh -c 'ssh-add -q key; ssh -F config -A -o IdentityAgent=SSH_AUTH_SOCK "$@"' - `
		const newKey = "ssh-keygen -q -t ed25519 -N '' -C my-key -f key; "
		session := anns.start(t, newKey+withAgent+`ann-lab.muster 'ssh-add -l; echo $SSH_AUTH_SOCK >socket; exec sleep 1000'`)
		socket := p.lineOf("socket")
		p.in(t).Eventually("the key", func() bool { return strings.Contains(session.out.String(), "my-key") })
		for job, by := range map[string]person{"bob-lab": bob, "dan-lab": dan, "ann-lab": ann} {
			_, out, _ := by.muster(t, "exec", job, "--", "env", "SSH_AUTH_SOCK="+socket, "ssh-add", "-l")
			require.Equal(t, job == "ann-lab", strings.Contains(out, "my-key"), job)
		}
		require.NoError(t, syscall.Kill(-session.Process.Pid, syscall.SIGKILL))
		p.in(t).Eventually("the end of the socket", func() bool { _, err := os.Stat(filepath.Dir(socket)); return os.IsNotExist(err) })

		bobs.start(t, newKey+withAgent+`bob-lab.muster 'test -z "$SSH_AUTH_SOCK"'`).ends(0, "not forwarded: .*account that it shares")
	})
	t.Run("shells have functions, also for an account with sh", func(t *testing.T) {
		const line, want = "echo $(module cuda) $(printenv odd.name); exit", "loaded cuda kept"
		anns.prints(t, "ssh ann-lab.muster '"+line+"'", want)
		for _, command := range []string{"exec ann-lab -t", "shell --cwd / --on agent=a"} {
			w := anns.window(t, fmt.Sprintf("exec env '%s' %s '%s' --servers %s %s", function, odd, Binary(t), p.Addresses(), command))
			w.press(line + "\n")
			w.shows(want)
			w.ends(0, "")
		}
	})
}
