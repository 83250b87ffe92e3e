package process

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// neighbour publishes where its files and its process are, and then follows the file step.
const neighbour = `
echo private >"$HOME/notes"; echo 1 >"$MUSTER_PROGRESS"; echo {} >"$TORCHELASTIC_ERROR_FILE"; echo started
chmod 666 "$HOME/notes" "$MUSTER_PROGRESS" "$TORCHELASTIC_ERROR_FILE"
echo "pid=$$ home=$HOME progress=$MUSTER_PROGRESS error=$TORCHELASTIC_ERROR_FILE" >"$PUBLIC/new"; mv "$PUBLIC/new" "$PUBLIC/neighbour"
until [ -e "$PUBLIC/step" ]; do sleep 0.1; done
echo 77 >"$HOME/step"; ln -sf "$HOME/step" "$MUSTER_PROGRESS"; exec sleep 1000`

// reach prints what it can reach of the neighbour and of the agent.
const reach = `
. "$PUBLIC/neighbour"
try() { what=$1; shift; if "$@" >/dev/null 2>&1; then printf '%s ' "$what"; fi; }
try file cat "$home/notes"
try environment cat "/proc/$pid/environ"
try signal kill -0 "$pid"
try progress cat "$progress"
try error cat "$error"
try directory touch "${progress%/*}/planted"
try replace mv "${progress%/*}" "${progress%/*}.old"
try keeper kill -0 "$PPID"
try logs ls "$STATE/logs/first"
try ranks ls "$STATE/ranks"
try key cat "$STATE/key"
echo end`

// TestPeople: users share a host whose agent is root.
func TestPeople(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	p := newPeoplePool(t)
	shared := p.host(t, "shared", []string{"ann", "bob", "olga", "backup"}, "--user", "nobody", "--upload-dir", p.homes)
	ann := p.add(t, "ann@example.org", "--role", "user", "--unix-user", "ann")
	bob := p.add(t, "bob", "--role", "user", "--unix-user", "bob")
	olga := p.add(t, "olga", "--role", "operator", "--unix-user", "olga")
	dan := p.add(t, "dan", "--role", "user")
	ann.create(t, "first", neighbour)
	p.Eventually("the neighbour", func() bool {
		_, err := os.Stat(filepath.Join(p.public, "neighbour"))
		return err == nil
	})
	whoAmI := `echo $(id -u) $(id -G) $USER $HOME`
	isAnn := fmt.Sprintf("42001 %d %d ann %s\n", staffGroup, labGroup, p.home("ann"))

	t.Run("programs run as their owners", func(t *testing.T) {
		require.Equal(t, isAnn, ann.output(t, "who", whoAmI))
		require.Regexp(t, `^21\d{8} 65534 muster-21\d{8} \S+/muster-homes/muster-21\d{8}\n$`, dan.output(t, "who-else", whoAmI))
	})

	t.Run("no program reaches that of another user", func(t *testing.T) {
		state := "STATE=" + shared.stateDir
		require.Equal(t, "file environment signal progress error directory end\n", ann.output(t, "own", reach, "--env", state))
		require.Equal(t, "end\n", bob.output(t, "other", reach, "--env", state))
		require.Equal(t, "end\n", dan.output(t, "nobody", reach, "--env", state))
	})

	t.Run("no program reads the upload of another user", func(t *testing.T) {
		project := t.TempDir()
		require.NoError(t, os.WriteFile(filepath.Join(project, "code"), nil, 0o644))
		submit := []string{"submit", "--wait", "--export", "NONE", "--upload", project}
		copied := strings.TrimSpace(ann.must(t, append(submit, "--", "sh", "-c", `cat code && touch code && echo "$PWD"`)...))
		const read = `cat code || exit; for path in "$0/code" "$0" "$0/.." "$0/../../archives"; do test -r "$path" && echo "$path"; done; echo end`
		require.Equal(t, "end\n", bob.must(t, append(submit, "--", "sh", "-c", read, copied)...))
		require.Equal(t, copied+"/code\n"+copied+"\nend\n", ann.must(t, append(submit, "--", "sh", "-c", read, copied)...))
	})

	t.Run("the keeper reveals nothing", func(t *testing.T) {
		script := filepath.Join(p.home("ann"), "script")
		require.NoError(t, os.WriteFile(script, []byte("#!/the/first/line\n"), 0o755))
		for world, c := range map[string]struct {
			by   person
			args []string
			want string
		}{
			"hers":      {ann, []string{"--", script}, `its interpreter "/the/first/line" does not exist`},
			"present":   {bob, []string{"--", script}, "permission denied"},
			"absent":    {bob, []string{"--", script + "2"}, "permission denied"},
			"directory": {bob, []string{"--cwd", filepath.Join(p.home("ann"), "none"), "--", "true"}, "is closed to the program's user"},
		} {
			c.by.must(t, append([]string{"world", "create", world, "--procs", "1"}, c.args...)...)
			require.Contains(t, p.wait(t, 1, world, "completed"), c.want, world)
		}
	})

	t.Run("exec runs as the user of the rank", func(t *testing.T) {
		p.wait(t, 0, "first", "live")
		require.Equal(t, isAnn, ann.must(t, "exec", "first", "--", "sh", "-c", whoAmI+" >/dev/stdout"))
		require.Contains(t, ann.must(t, "exec", "first", "-t", "--stdin=false", "--", "sh", "-c", "id -u >$(tty)"), "42001")
		bob.refused(t, "it belongs to ann@example.org", "exec", "first", "--", "id")
	})

	t.Run("lists name the owners", func(t *testing.T) {
		for _, list := range []string{"world list", "ps first", "world get first", "world history first", "hosts"} {
			require.Contains(t, bob.must(t, strings.Fields(list)...), "ann@example.org", list)
		}
		mine := dan.must(t, "world", "list", "--mine", "--ended")
		require.Contains(t, mine, "who-else")
		require.NotContains(t, mine, "ann@example.org")
		bob.create(t, "waits", "true", "--on", "rack=none")
		require.Contains(t, bob.must(t, "queue", "--mine"), "waits")
		require.NotContains(t, bob.must(t, "queue", "--owner", "dan"), "bob")
	})

	t.Run("no operator becomes another Unix user", func(t *testing.T) {
		bob.refused(t, "it belongs to ann@example.org", "world", "stop", "first")
		for _, operator := range []person{olga, {pool: p}} {
			operator.refused(t, "only its owner ann@example.org may", "world", "update", "first", "--", "id")
			operator.refused(t, "only its owner ann@example.org may", "exec", "first", "--", "id")
			operator.refused(t, "only its owner ann@example.org may", "world", "run-again", "who")
		}
		olga.refused(t, "cannot set a Unix user", "access", "add", "olga2", "--role", "user", "--unix-user", "ann")
		olga.refused(t, "who has a Unix user", "access", "add", "ann@example.org", "--role", "user")
		olga.must(t, "access", "revoke", "bob")
		olga.invite(t, "bob", "--role", "user").refused(t, "which is not yours", "world", "run-again", "other")
		require.Equal(t, "42004\n", olga.output(t, "other", "id -u", "--replace"))

		ann.must(t, "world", "run-again", "who")
		p.wait(t, 0, "who", "completed")
		require.Equal(t, isAnn, ann.must(t, "logs", "who/0"))
	})

	t.Run("the next agent knows the user of a program", func(t *testing.T) {
		shared.Kill()
		shared.Again()
		p.joined(shared.Program)
		touch(t, p.public, "step")
		p.Eventually("the step behind a link of its user", func() bool {
			return strings.Contains(ann.must(t, "world", "get", "first", "-o", "json"), `"step": "77"`)
		})
		require.Equal(t, isAnn, ann.must(t, "exec", "first", "--", "sh", "-c", whoAmI))
	})

	t.Run("a command of a user outlasts a reload", func(t *testing.T) {
		joins, dir := strings.Count(shared.Log(), " joined: "), p.public
		var calling sync.WaitGroup
		defer calling.Wait()
		calling.Go(func() {
			const script = `touch $0/entered; until [ -e $0/reloaded ]; do sleep 0.05; done; `
			if _, out, errs := ann.muster(t, "exec", "first", "--", "sh", "-c", script+whoAmI, dir); out != isAnn {
				t.Errorf("it has printed %q %s", out, errs)
			}
		})
		p.Eventually("the command", func() bool { return syscall.Access(filepath.Join(dir, "entered"), 0) == nil })
		shared.Signal(syscall.SIGHUP)
		p.Eventually("the reload", func() bool { return strings.Count(shared.Log(), " joined: ") > joins })
		touch(t, dir, "reloaded")
	})

	t.Run("hosts lack a user", func(t *testing.T) {
		for user, why := range map[string]string{"cat": "there is no user cat", "backup": "backup is a system user (id 420)"} {
			p.add(t, user, "--role", "user", "--unix-user", user).create(t, user, "true", "--restart", "all")
			require.Contains(t, p.wait(t, 1, user, "completed"), "too few hosts can run programs as the Unix user "+user+": on shared, "+why)
		}

		// The first host has less room, so the scheduler prefers it.
		p.host(t, "rooted", []string{"cat"}, "--slots", "16", "--label", "agent=root")
		cat := p.add(t, "cat", "--role", "user")
		require.Equal(t, "42003\n", cat.output(t, "moves", "id -u"))
		require.Contains(t, p.history("moves"), "because shared could not start it: there is no user cat")
		require.NotRegexp(t, "cordoned|set aside", cat.must(t, "hosts"))

		dan.create(t, "never-root", "true", "--on", "agent=root")
		require.Contains(t, dan.must(t, "explain", "never-root"), "runs programs as root")
	})
}
