package process

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/child/batchnode"
	"muster/cmd/internal/slurm"
	"muster/cmd/testing/need"
)

// TestSbatch_Guards: only a job's own processes reach its steps, and its key and its script stay
// secret.
func TestSbatch_Guards(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	const (
		denied = "only the script of a job and its tasks may start steps in it"
		// inScript is only in the text of the script. The job never prints it.
		inScript = "xyzzy-is-the-password"
	)
	p := batchPoolOn(t, OneServer(t, patientLease...), 2)
	ann := p.user(t)
	ann.logIn("ann")
	id := ann.sbatch("-J guarded", onTwoNodes+"# "+inScript+`
srun bash -c 'echo $`+slurm.NodeVariable+` >socket-$SLURM_PROCID; echo "task $SLURM_PROCID runs"; exec sleep 600'`)
	ann.awaitText("out", "task 0 runs")
	ann.awaitText("out", "task 1 runs")
	sockets := strings.Fields(ann.read("socket-0") + ann.read("socket-1"))
	require.Len(t, sockets, 2)
	var processes []int // keepers, nodes, the script, srun and the tasks
	for _, h := range p.hosts {
		processes = append(processes, processesBelow(h.run.PID())...)
	}
	nodes := slices.DeleteFunc(slices.Clone(processes), func(pid int) bool {
		return !bytes.Contains(fileOfProcess(pid, "cmdline"), []byte("\x00"+batchnode.Command+"\x00")) || configOfNode(pid).Key == nil
	})
	require.Len(t, nodes, 2)

	t.Run("a node refuses a process outside its job", func(t *testing.T) {
		u := p.user(t)
		for _, socket := range sockets {
			intrude := slurm.NodeVariable + "=" + socket + " srun touch intruded"
			_, _, errs := u.try(intrude)
			require.Contains(t, errs, denied)
			u.sbatch("--wait -o other", "#!/bin/sh\n! "+intrude)
			require.Contains(t, u.read("other"), denied, "in another job of the same Unix user")

			// The refusal is the node's, and precedes any request.
			conn, err := net.Dial("unix", socket)
			require.NoError(t, err)
			require.NoError(t, conn.SetDeadline(time.Now().Add(patience)))
			answer, err := io.ReadAll(conn)
			require.NoError(t, err)
			require.NoError(t, conn.Close())
			require.Contains(t, string(answer), denied)
		}
		require.NoFileExists(t, filepath.Join(u.dir, "intruded"))
	})
	t.Run("a node refuses another Unix user, even below its script", func(t *testing.T) {
		// srun itself would not talk to the node of another user.
		const asNobody = "setpriv --reuid=65534 --regid=65534 --clear-groups " + need.DebianPython + " -Ic "
		need.Command(t, "run it as root, with python3", "sh", "-c", asNobody+"'import socket'")
		u := p.user(t)
		u.sbatch("--wait -o out", "#!/bin/sh\n"+asNobody+`'import socket, sys
node = socket.socket(socket.AF_UNIX)
node.settimeout(30)
node.connect("\0" + sys.argv[1][1:])
print(node.makefile("rb").read())' $`+slurm.NodeVariable)
		require.Contains(t, u.read("out"), denied)
	})
	t.Run("a running job listens on no TCP port", func(t *testing.T) {
		listeners := tcpListeners()
		listens := func(pid int) bool {
			return slices.ContainsFunc(openFilesOf(pid), func(file string) bool { return listeners[file] })
		}
		require.True(t, listens(p.Servers[0].run.PID()), "the check finds a server")
		for _, pid := range processes {
			require.False(t, listens(pid), "%q", fileOfProcess(pid, "cmdline"))
		}
	})
	t.Run("only the nodes have the key", func(t *testing.T) {
		key := configOfNode(nodes[0]).Key
		require.True(t, hasInAnyEncoding(fileOfProcess(nodes[1], "environ"), key), "the check finds it")
		for _, pid := range processes {
			line := fileOfProcess(pid, "cmdline")
			require.False(t, hasInAnyEncoding(line, key), "the arguments of %q", line)
			if !slices.Contains(nodes, pid) {
				require.False(t, hasInAnyEncoding(fileOfProcess(pid, "environ"), key), "the variables of %q", line)
			}
		}
		for rank := range 2 {
			variables := ann.sh(fmt.Sprintf("muster exec %s/%d -- env", id, rank))
			require.Contains(t, variables, "MUSTER_WORLD=")
			require.NotContains(t, variables, batchnode.ConfigVariable)
			require.False(t, hasInAnyEncoding([]byte(variables), key), "the variables of muster exec")
		}
		places := []string{p.Servers[0].Dir, p.Servers[0].log, ann.dir}
		for _, h := range p.hosts {
			places = append(places, string(h.stateDir), h.log)
		}
		require.Empty(t, filesWith(t, key, places...))
	})
	t.Run("no file of a server has the script in the clear", func(t *testing.T) {
		saved := filepath.Join(t.TempDir(), "saved.state")
		p.user(t).must("state", "save", saved)
		require.NotEmpty(t, filesWith(t, []byte("guarded"), p.Servers[0].Dir), "the check finds its name")
		require.Empty(t, filesWith(t, []byte(inScript), p.Servers[0].Dir, p.Servers[0].log, saved))
	})
	t.Run("a teammate gets neither the script nor a private job's output", func(t *testing.T) {
		bob := p.user(t)
		bob.env = append(bob.env, "MUSTER_TOKEN="+bob.must("access", "add", "bob", "--role", "user", "--team", "vision", "--lasting"))
		for _, line := range []string{
			"muster world get guarded-ID -o json", "muster jobs --all -o json", "muster explain ID",
			"scontrol show job ID", "squeue -j ID -o '%j %o'", "sacct -j ID",
		} {
			answer := bob.sh(strings.ReplaceAll(line, "ID", id))
			require.Contains(t, answer, "guarded", line)
			require.False(t, hasInAnyEncoding([]byte(answer), []byte(inScript)), "%s: %s", line, answer)
		}
		for _, line := range []string{"muster again ID", "muster exec ID/0 -- true", "scontrol write batch_script ID -"} {
			code, out, errs := bob.try(strings.ReplaceAll(line, "ID", id))
			require.NotZero(t, code, line)
			require.NotContains(t, out+errs, inScript, line)
		}

		owner := p.user(t)
		owner.env = ann.env
		owner.write("plugh.sh", onTwoNodes+"#MUSTER --private\nsrun -N1 -r1 sh -c 'echo plugh; exit 3'")
		private := owner.sh("! sbatch --parsable --wait plugh.sh plugh")
		require.Contains(t, owner.sh("muster logs "+private), "plugh")
		for _, line := range []string{"muster logs ID", "muster explain ID", "muster jobs --all -o json", "scontrol show job ID", "sacct -j ID"} {
			_, out, errs := bob.try(strings.ReplaceAll(line, "ID", private))
			require.Contains(t, out+errs, "private", line)
			require.NotContains(t, out+errs, "plugh", line)
		}
	})
}

// fileOfProcess returns a file in /proc; nothing if the process has ended.
func fileOfProcess(pid int, name string) []byte {
	text, _ := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), name))
	return text
}

// configOfNode returns what an agent has told a process; nothing if that is no node.
func configOfNode(pid int) (cfg batchnode.Config) {
	for variable := range bytes.SplitSeq(fileOfProcess(pid, "environ"), []byte{0}) {
		if text, isConfig := bytes.CutPrefix(variable, []byte(batchnode.ConfigVariable+"=")); isConfig {
			_ = json.Unmarshal(text, &cfg)
		}
	}
	return cfg
}

// tcpListeners returns the sockets of this machine that listen, as openFilesOf names them.
func tcpListeners() map[string]bool {
	const stateColumn, inodeColumn, listening = 3, 9, "0A"
	listeners := map[string]bool{}
	for _, table := range []string{"net/tcp", "net/tcp6"} {
		for line := range strings.Lines(string(fileOfProcess(os.Getpid(), table))) {
			if columns := strings.Fields(line); columns[stateColumn] == listening {
				listeners["socket:["+columns[inodeColumn]+"]"] = true
			}
		}
	}
	return listeners
}

func openFilesOf(pid int) (files []string) {
	descriptors, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid)) // the pattern is valid
	for _, descriptor := range descriptors {
		if file, err := os.Readlink(descriptor); err == nil {
			files = append(files, file)
		}
	}
	return files
}

// hasInAnyEncoding reports whether a text has a secret as it is, in hex, or in base64.
func hasInAnyEncoding(text, secret []byte) bool {
	forms := []string{string(secret), hex.EncodeToString(secret)}
	for skipped := range 3 { // base64 takes groups of three bytes, and the secret may begin within one
		rest := secret[skipped:]
		forms = append(forms, base64.StdEncoding.EncodeToString(rest[:len(rest)-len(rest)%3]))
	}
	return slices.ContainsFunc(forms, func(form string) bool { return bytes.Contains(text, []byte(form)) })
}

// filesWith returns the files at or below some paths that have a secret.
func filesWith(t *testing.T, secret []byte, paths ...string) (found []string) {
	t.Helper()
	for _, path := range paths {
		require.NoError(t, filepath.WalkDir(path, func(path string, entry fs.DirEntry, err error) error {
			if err == nil && entry.Type().IsRegular() {
				var text []byte
				if text, err = os.ReadFile(path); hasInAnyEncoding(text, secret) {
					found = append(found, path)
				}
			}
			if os.IsNotExist(err) { // an agent removes the files of ranks that have ended
				return nil
			}
			return err
		}))
	}
	return found
}
