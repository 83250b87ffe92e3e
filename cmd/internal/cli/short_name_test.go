package cli

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/node"
	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/tlsconf"
)

// teamsPool is a secured kindsPool without a host. Ann is in one team, and cat and dan in another.
// Commands take their caller from the environment, so its tests cannot run in parallel.
type teamsPool struct {
	*kindsPool
	root   *client.Client
	secret string
	tokens map[string]string
}

func newTeamsPool(t *testing.T, role string) *teamsPool {
	_, secret, _ := muster(t, "secret", "new")
	p := &teamsPool{secret: strings.TrimSpace(secret), tokens: map[string]string{}}
	p.become(t, "root")
	keys, _, err := tlsconf.FindKeyring("")
	require.NoError(t, err)
	local, err := node.StartLocal(1, 0, "", node.Config{Logger: hclog.NewNullLogger(), Keys: keys})
	require.NoError(t, err)
	t.Cleanup(local.Close)
	p.root, err = client.New(client.Config{Servers: local.Addresses, Keys: keys})
	require.NoError(t, err)
	t.Cleanup(func() { _ = p.root.Close() })

	p.kindsPool = &kindsPool{server: local.Addresses[0], cluster: p.root.Cluster(), roles: filepath.Join(t.TempDir(), "roles.yaml")}
	require.NoError(t, os.WriteFile(p.roles, []byte(rolesOfKinds), 0o600))
	for name, team := range map[string]string{"ann": "vision", "cat": "audio", "dan": "audio"} {
		p.tokens[name] = p.must(t, fmt.Sprintf("access add %s --role %s --team %s --lasting", name, role, team))
	}
	return p
}

// withCredential overrides the flag that kindsPool gives each command.
const withCredential = "--insecure=false "

func (p *teamsPool) must(t *testing.T, line string) string {
	t.Helper()
	return p.kindsPool.must(t, withCredential+line)
}

func (p *teamsPool) expect(t *testing.T, line string, code int, pattern string) {
	t.Helper()
	p.kindsPool.expect(t, withCredential+line, code, pattern)
}

// become sets the caller of the following commands.
func (p *teamsPool) become(t *testing.T, name string) {
	t.Setenv("MUSTER_TOKEN", p.tokens[name])
	t.Setenv("MUSTER_SECRET", "")
	if name == "root" {
		t.Setenv("MUSTER_SECRET", p.secret)
	}
}

// submitTaken lets ann take a name, and returns the name of the job that cat then submits with it.
func (p *teamsPool) submitTaken(t *testing.T, name, args string) string {
	p.become(t, "ann")
	p.must(t, "submit --export NONE --on rack=none --name "+name+" -- sleep")
	p.become(t, "cat")
	job := p.must(t, "submit --export NONE --name "+name+" "+strings.Replace(args, "ROLES", p.roles, 1))
	require.NotEqual(t, name, job)
	return job
}

func TestSubmit_NumbersNameOfOtherTeam(t *testing.T) {
	p := newTeamsPool(t, "user")
	kinds := []string{"-- sleep", "--array 0-1 -- sleep", "-f " + p.roles}
	for i, held := range kinds {
		for j, args := range kinds {
			name := fmt.Sprintf("h%dx%d", i, j)
			p.become(t, "ann")
			p.must(t, "submit --name "+name+" "+held)
			if i == j {
				p.end(t, name)
			}
			p.become(t, "cat")
			p.expect(t, "submit --replace --name "+name+" "+args, 0,
				`^muster: the name `+name+` is taken, so this job is `+name+`-\d+; in your commands, \S+ means this job\n`)
			p.expect(t, "cancel "+name, 0, `^Canceled job `+name+`-\d+\.`)
		}
	}

	t.Run("the name of a task, on either side", func(t *testing.T) {
		p.become(t, "ann")
		p.must(t, "submit --name tasks --array 0-1 -- sleep")
		p.must(t, "submit --name one-1 -- sleep")
		p.become(t, "cat")
		assert.Regexp(t, `^tasks-1-\d+$`, p.must(t, "submit --name tasks-1 -- sleep"))
		job := p.must(t, "submit --name one --array 0-1 -- sleep")
		p.expect(t, "cancel one-1", 0, `^Canceled task `+job+`-1\.`)
		p.expect(t, "cancel one-2", 1, `there is no job one-2`)
	})
	t.Run("a name without room for a number", func(t *testing.T) {
		name := strings.Repeat("é", 60)
		job := p.submitTaken(t, name, "-- sleep")
		p.expect(t, "cancel "+name, 0, job)
	})
	t.Run("world create keeps its meaning", func(t *testing.T) {
		p.submitTaken(t, "raw", "-- sleep")
		p.expect(t, "world create raw --procs 1", 1, `the name belongs to another team`)
	})
}

func TestShortName_IsTheNameOfMyJob(t *testing.T) {
	p := newTeamsPool(t, "user")
	const submit = "submit --export NONE --name lab "
	job := p.submitTaken(t, "lab", "-- sleep")

	// A second submission is about the same job.
	p.expect(t, submit+"-- sleep", 0, job+` exists already.*\n`+job+`\n$`)
	p.expect(t, submit+"-o json -- sleep", 0, `"world": "`+job+`"`)
	p.expect(t, submit+"-- other", 1, `^muster: job `+job+` exists .* and differs .*--name lab-%j`)

	// Neither a colleague nor another team reaches the job by its short name.
	p.become(t, "dan")
	p.expect(t, "cancel lab", 1, `there is no job lab\n`)
	p.expect(t, "exec lab -- id", 1, `there is no \w+ lab\b`)
	assert.NotEqual(t, job, p.must(t, submit+"-- sleep"))
	p.expect(t, "submit --name "+job+" -- sleep", 1, `cannot submit job \S+ the name belongs to cat; .*--name `+job+`-%j`)
	p.become(t, "ann")
	p.expect(t, "cancel lab --wait", 0, `^Canceled job lab\.`)

	// The short name outlasts the holder of the name, and the first run.
	p.must(t, "world delete lab")
	p.become(t, "cat")
	p.expect(t, "cancel lab --wait", 0, `^Canceled job `+job+`\.`)
	p.expect(t, submit+"-- sleep", 1, `^muster: job `+job+` has ended, .*--replace.*'muster again lab'.*lab-%j`)
	assert.Equal(t, job, p.must(t, submit+"--replace --label a="+strings.Repeat("v", 100)+" -- other"))

	// A visible job of exactly that name wins, until it is deleted.
	p.become(t, "dan")
	p.must(t, "world create lab --procs 1")
	p.become(t, "cat")
	p.expect(t, "world get lab", 0, `^World: +lab\n`)
	p.become(t, "dan")
	p.must(t, "cancel lab --wait")
	p.must(t, "world delete lab")
	p.become(t, "cat")
	p.expect(t, "cancel lab --wait", 0, `^Canceled job `+job+`\.`)

	// A number that the owner has asked for gives no short name.
	other := p.must(t, "submit --name own-%j -- sleep")
	p.expect(t, "cancel own", 1, `there is no job own\n`)

	// The history keeps the short name.
	p.become(t, "root")
	p.must(t, "cluster set ended-worlds=1")
	p.end(t, other)
	p.awaitHistory(t, job)
	p.become(t, "cat")
	p.expect(t, "wait lab", 1, `^job `+job+` is Stopped`)
	p.expect(t, "world stop lab", 0, job+` +Already`)
	p.expect(t, "job stop lab --wait", 0, job+` +Already`)
	assert.Equal(t, "lab", p.must(t, submit+"-- sleep"))

	// An older record of the name itself does not hide a new job.
	p.end(t, "lab")
	p.end(t, p.must(t, "submit -- sleep"))
	p.awaitHistory(t, "lab")
	job = p.submitTaken(t, "lab", "-- sleep")
	p.expect(t, "cancel lab", 0, `^Canceled job `+job+`\.`)
}

// awaitHistory waits until a job is only in the history.
func (p *teamsPool) awaitHistory(t *testing.T, job string) {
	require.Eventually(t, func() bool {
		found, _ := p.cluster.FindJob(t.Context(), &musterv1.FindJobRequest{Name: job})
		return found.GetJob().GetOnlyHistory()
	}, need.Patience, time.Millisecond, "job %s", job)
}

// Each row of commandRows has the same result for a short name as for the full one.
func TestCommands_TakeShortNames(t *testing.T) {
	need.RealTime(t) // a host has one second to confirm a signal
	p := newTeamsPool(t, "operator")
	p.must(t, "cluster set lease=10s")
	ctx, cancel := context.WithTimeout(t.Context(), need.Patience)
	defer cancel()
	offer := &musterv1.HostSpec{Slots: 1000, Features: []string{"exec", "notices", "ssh"}}
	_, err := p.root.Join(ctx, client.MemberConfig{Machine: "a", Key: "key", Address: "tcp:127.0.0.1", Host: idleHost{}, Offer: offer})
	require.NoError(t, err)

	for _, kind := range jobKinds {
		if kind.name != "plain" && kind.name != "replica" {
			continue
		}
		view, err := p.cluster.View(t.Context(), &musterv1.ViewRequest{Worlds: []string{"none"}})
		require.NoError(t, err)
		jobs := map[string]string{} // by short name
		for i, row := range commandRows {
			if !strings.Contains(row.line, "$arg") { // Slurm's commands take no names
				continue
			}
			short := fmt.Sprintf("%s%dx", kind.name, row.needs)
			if row.needs == ownJob || row.needs == endedJob {
				short += fmt.Sprint(i)
			}
			if jobs[short] == "" {
				jobs[short] = p.submitTaken(t, short, kind.suiting(row).submit)
				p.awaitLive(t, jobs[short])
			}
			job := jobs[short]
			if row.needs == sharedEndedJob || row.needs == endedJob {
				p.end(t, job)
			} else {
				p.awaitLive(t, job) // an earlier row may have restarted it
			}
			fill := strings.NewReplacer(
				"$arg", short+kind.part, "$job", job, "$name", job+kind.part, "$world", job+kind.world, "$first", fmt.Sprint(view.Number),
			).Replace
			j := slices.IndexFunc(row.cells, func(c cell) bool { return slices.Contains(strings.Fields(c.kinds), kind.name) })
			p.expect(t, fill(row.line), row.cells[j].code, fill(row.cells[j].pattern))
		}
	}
}
