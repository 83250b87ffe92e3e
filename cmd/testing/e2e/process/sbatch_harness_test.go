package process

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/local"
)

// batchHostPrefix and a number from 1 make the name of a host. Such a name is an address of
// loopback, so programs reach each node by its name, and no name server is involved.
const batchHostPrefix = "127.0.0."

// ownUser is the --user with which an agent runs the jobs of all people under its own account.
var ownUser = fmt.Sprint(os.Getuid())

// batchPool is a cluster for jobs of sbatch. It needs neither root nor namespaces, so all of its
// hosts print the same for `hostname`: scripts use $SLURMD_NODENAME.
type batchPool struct {
	*Cluster
	// hosts has the agents by their names.
	hosts map[string]*batchHost
	// bin has the links muster, sbatch, srun and so on.
	bin string
}

// batchHost is an agent of a batchPool.
type batchHost struct {
	*Program
	stateDir hostDir
}

// newBatchPool starts three servers with flags, and some hosts.
func newBatchPool(t *testing.T, hosts int, flags ...string) *batchPool {
	t.Helper()
	return batchPoolOn(t, New(t, flags...), hosts)
}

// batchPoolOn is newBatchPool for servers that already run.
func batchPoolOn(t *testing.T, c *Cluster, hosts int) *batchPool {
	t.Helper()
	p := &batchPool{Cluster: c, hosts: map[string]*batchHost{}, bin: t.TempDir()}
	require.NoError(t, os.Symlink(Binary(t), filepath.Join(p.bin, "muster")))
	c.must("links", p.bin)
	for i := range hosts {
		p.addHost(t, fmt.Sprint(batchHostPrefix, i+1))
	}
	for _, h := range p.hosts {
		c.joined(h.Program)
	}
	return p
}

// addHost starts an agent that offers 16 processors, 4000M and 4 made-up GPUs in the partition
// "all". It does not wait until the agent has joined.
func (p *batchPool) addHost(t *testing.T, name string, flags ...string) *batchHost {
	t.Helper()
	h := &batchHost{stateDir: hostDir(t.TempDir())}
	h.Program = Start(t, name, slices.Concat([]string{
		"host", "--servers", p.Addresses(), "--machine", name, "--state-dir", string(h.stateDir),
		"--cpus", "16", "--memory", "4000M", "--devices", "0,1,2,3", "--label", "partition=all",
		"--advertise", "127.0.0.1", "--cgroups", "off", "--gpu-poll", "0", "--grace", "1s", "--user", ownUser,
	}, flags)...)
	t.Cleanup(func() {
		if h.Running() && !h.run.Ended() {
			h.Signal(syscall.SIGCONT)
			h.Stop() // a killed agent would leave its programs
		}
	})
	p.hosts[name] = h
	return h
}

// batchUser is a person who types Slurm's commands in an empty directory. The methods of its
// Cluster fail its own test, so parallel subtests can share a pool.
type batchUser struct {
	*Cluster
	dir string
	// env has all variables of its commands. A later one replaces an earlier one.
	env []string
	// limit is how long one script may take.
	limit time.Duration
}

// user returns a batchUser with the cluster's secret.
func (p *batchPool) user(t *testing.T) *batchUser {
	t.Helper()
	c := *p.Cluster
	c.t = t
	dir, err := filepath.EvalSymlinks(t.TempDir())
	require.NoError(t, err)
	env := []string{"PATH=" + p.bin + ":" + os.Getenv("PATH"), "HOME=" + dir, "LC_ALL=C", "MUSTER_SERVERS=" + p.Addresses()}
	for _, name := range []string{"TMPDIR", "XDG_STATE_HOME", "XDG_CONFIG_HOME"} {
		env = append(env, name+"="+os.Getenv(name))
	}
	return &batchUser{Cluster: &c, dir: dir, env: env, limit: 2 * patience}
}

// try runs a script of bash. Its exit code is -1 if it has taken too long.
func (u *batchUser) try(script string) (code int, out, errs string) {
	u.t.Helper()
	var stdout, stderr strings.Builder
	ctx, cancel := context.WithTimeout(u.t.Context(), u.limit)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-c", script)
	cmd.Dir, cmd.Env, cmd.SysProcAttr = u.dir, u.env, local.Attributes()
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = &stdout, &stderr, time.Second
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	err := cmd.Run()
	require.NotNil(u.t, cmd.ProcessState, "%v", err)
	return cmd.ProcessState.ExitCode(), stdout.String(), stderr.String()
}

// sh runs a script of bash that must succeed, and returns its output without white space around it.
func (u *batchUser) sh(script string) string {
	u.t.Helper()
	code, out, errs := u.try(script)
	require.Zero(u.t, code, "%s\n%s%s", script, out, errs)
	return strings.TrimSpace(out)
}

// sbatch submits a script as job.sh, and returns the number of the job. A shell reads options.
func (u *batchUser) sbatch(options, script string) (id string) {
	u.t.Helper()
	u.write("job.sh", script)
	return u.sh("sbatch --parsable " + options + " job.sh")
}

// write creates a file in the user's directory. It may be a program.
func (u *batchUser) write(name, text string) {
	u.t.Helper()
	require.NoError(u.t, os.WriteFile(filepath.Join(u.dir, name), []byte(text), 0o755))
}

// read returns a file in the user's directory, or nothing if that does not exist.
func (u *batchUser) read(name string) string {
	text, _ := os.ReadFile(filepath.Join(u.dir, name))
	return string(text)
}

// awaitText waits until a file in the user's directory has a text, and returns the whole file.
func (u *batchUser) awaitText(name, text string) (all string) {
	u.t.Helper()
	isThere := false
	defer func() {
		if !isThere {
			u.t.Logf("%s has:\n%s", name, lastLines(all, 60))
		}
	}()
	u.Eventually(fmt.Sprintf("%q in %s", text, name), func() bool {
		all = u.read(name)
		isThere = strings.Contains(all, text)
		return isThere
	})
	return all
}
