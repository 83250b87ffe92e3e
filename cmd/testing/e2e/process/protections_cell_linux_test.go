package process

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/imagetest"
	"muster/cmd/testing/need"
)

// A cell of TestProtections is one user with one job. The user's directory is $CELL, and has:
//
//	job.sh      the script of the job, which starts program.sh as its kind does
//	program.sh  the program of the protection
//	runs        a line with the name of the world for each start of that program
//	out*        the output files

// protectionPool has two hosts for all cells. A cell that harms hosts adds its own.
type protectionPool struct {
	*batchPool
	lastHost atomic.Int32
	// image returns the one archive of all cells, so that a host unpacks it once.
	image func() string
}

func newProtectionPool(t *testing.T) *protectionPool {
	p := &protectionPool{batchPool: newBatchPool(t, 0, patientLease...)}
	p.image = sync.OnceValue(func() string { return imagetest.OCIArchive(t, imagetest.Busybox(t, "inside")) })
	for range 2 {
		p.joined(p.addHost(t, p.nextHostName(), "--cgroups", "auto", "--label", "cell=shared").Program)
	}
	return p
}

func (p *protectionPool) nextHostName() string { return fmt.Sprint(batchHostPrefix, p.lastHost.Add(1)) }

type protectionCell struct {
	*batchUser
	t    *testing.T
	pool *protectionPool
	kind rankKind
	// hostLabel is the value of the label "cell" on the hosts that may run the job.
	hostLabel string
	// id is the number of the job, and world the name under which its program runs.
	id, world string
}

func (p *protectionPool) cell(t *testing.T, u *batchUser, kind rankKind) *protectionCell {
	c := &protectionCell{batchUser: u, t: t, pool: p, kind: kind, hostLabel: "shared"}
	c.env = append(c.env, "CELL="+c.dir)
	for _, prepare := range kind.needs {
		prepare(c)
	}
	return c
}

type cellNeeds []func(*protectionCell)

func onlyInLongRuns(c *protectionCell) { need.Long(c.t, "test-long") }

func withImage(c *protectionCell) {
	need.Containers(c.t)
	need.Command(c.t, "install busybox-static", "busybox", "true")
	c.env = append(c.env, "IMAGE="+c.pool.image())
}

func withOpenMPI(c *protectionCell) {
	need.Command(c.t, "install openmpi-bin", "mpirun.openmpi", "--version")
	need.Command(c.t, "run it as root, or allow user namespaces", "sh", "-c",
		"unshare --uts true || unshare --map-root-user --uts true")
}

// smallDisk mounts a file system that the cell may fill.
func (c *protectionCell) smallDisk() (dir string) {
	need.Command(c.t, "run it as root", "unshare", "--mount", "mount", "-t", "tmpfs", "probe", ".")
	return mount(c.t, "tmpfs", "tmpfs", "size=32m")
}

// useOwnHosts gives the job two hosts that keep their state, logs and images below a directory.
func (c *protectionCell) useOwnHosts(dir string) map[string]*batchHost {
	own := &batchPool{Cluster: c.Cluster, hosts: map[string]*batchHost{}}
	names := []string{c.pool.nextHostName(), c.pool.nextHostName()}
	c.hostLabel = "own-" + names[0]
	for _, name := range names {
		host := own.addHost(c.t, name, "--state-dir", filepath.Join(dir, name), "--label", "cell="+c.hostLabel)
		c.joined(host.Program)
	}
	return own.hosts
}

// protectedJob is what a protection asks of a job of any kind.
type protectedJob struct {
	program string
	// script replaces `exec LAUNCHER PROGRAM`, and may use these two words.
	script string
	// flags are flags of `muster submit`, which a batch script has in a #MUSTER line.
	flags string
	// submit and slurm have the options that the two families of commands spell differently.
	submit, slurm string
	// output replaces "out" as the path of the output file, without the kind's suffix.
	output string
	// from is the directory of the submission, if that is not $CELL.
	from string
}

// submitCommand is a command that makes a job of job.sh.
type submitCommand struct {
	isSlurm bool
	// caller is the command that holds the job, if that is an allocation.
	caller string
	// line returns a command line that prints the number of the job, and does not wait for its end.
	line func(c *protectionCell, job protectedJob) string
}

var bySubmit = submitCommand{line: func(c *protectionCell, job protectedJob) string {
	return fmt.Sprintf("name=$(muster submit --name cell-%%j --on cell=%s --log-file %s %s %s %s -- sh $CELL/job.sh) && echo ${name#cell-}",
		c.hostLabel, job.output, c.kind.options, job.flags, job.submit)
}}

var bySbatch = submitCommand{isSlurm: true, line: func(c *protectionCell, job protectedJob) string {
	return fmt.Sprintf("sbatch --parsable --constraint %s --output %s %s %s $CELL/job.sh",
		c.hostLabel, job.output, c.kind.options, job.slurm)
}}

func (k rankKind) isStep() bool { return strings.HasPrefix(k.launcher, "srun") }

// submit queues the job of the cell. A cell that fails cancels it.
func (c *protectionCell) submit(job protectedJob) {
	c.t.Helper()
	c.write("program.sh", cmp.Or(c.kind.proof, "true")+` || { echo "this is another kind of rank"; exit 1; }
echo $MUSTER_WORLD >>$CELL/runs
`+job.program+"\n")

	script := "#!/bin/sh\n"
	if c.kind.command.isSlurm && job.flags != "" {
		script += "#MUSTER " + job.flags + "\n"
	}
	script += "export SCRIPT_NODE=$SLURMD_NODENAME\n" + cmp.Or(job.script, "exec LAUNCHER PROGRAM") + "\n"
	c.write("job.sh", strings.NewReplacer("LAUNCHER", c.kind.launcher, "PROGRAM", "sh $CELL/program.sh").Replace(script))

	job.output = cmp.Or(job.output, "out") + c.kind.fileSuffix
	c.id = c.sh("cd " + cmp.Or(job.from, ".") + " && " + c.kind.command.line(c, job))
	c.t.Cleanup(func() {
		if c.t.Failed() {
			_, explained, _ := c.Muster("explain", cmp.Or(c.world, c.id))
			c.t.Logf("%s\nthe output files have:\n%s", explained, c.files("out"))
			c.Muster("cancel", c.id, "--wait")
		}
	})
}

// start submits the job, and waits until its program has begun.
func (c *protectionCell) start(job protectedJob) {
	c.t.Helper()
	c.submit(job)
	c.world, _, _ = strings.Cut(c.awaitText("runs", "\n"), "\n")
}

// endsAs waits for the end of the job, which must have this state of Slurm.
func (c *protectionCell) endsAs(state string) {
	c.t.Helper()
	c.requireEnd(c.id, state)
}

// files returns the text of all files in $CELL whose names begin with a prefix.
func (c *protectionCell) files(prefix string) (text string) {
	entries, err := os.ReadDir(c.dir)
	require.NoError(c.t, err)
	for _, entry := range entries {
		if strings.HasPrefix(entry.Name(), prefix) {
			text += c.read(entry.Name())
		}
	}
	return text
}

// outputNames waits until a line of Muster in the output files names a reason.
func (c *protectionCell) outputNames(reason string) {
	c.t.Helper()
	c.outputShows(cmp.Or(c.kind.command.caller, "muster") + ": .*" + reason)
}

// outputShows waits until the output files match a pattern.
func (c *protectionCell) outputShows(pattern string) {
	c.t.Helper()
	wanted := regexp.MustCompile(pattern)
	c.Eventually(pattern+" in the output file", func() bool { return wanted.MatchString(c.files("out")) })
}
