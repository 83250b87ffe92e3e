package cli

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// joinBatchHost adds a host that takes the batch jobs of any user.
func (p *teamsPool) joinBatchHost(t *testing.T, name string, host client.HostHandler) {
	p.must(t, "cluster set lease=10s")
	features := strings.Fields("environment gpus notices script steps unix-users unprivileged")
	offer := &musterv1.HostSpec{Slots: 9, MilliCpus: 9e3, Features: features}
	_, err := p.root.Join(t.Context(), client.MemberConfig{Machine: name, Key: name, Address: "tcp:127.0.0.1", Host: host, Offer: offer})
	require.NoError(t, err)
}

// sbatch submits a job, and returns its id.
func (p *teamsPool) sbatch(t *testing.T, args string) string {
	code, out, errs := muster(t, strings.Fields("sbatch --export NONE --parsable --servers "+p.server+" "+args)...)
	require.Zero(t, code, errs)
	return strings.TrimSpace(out)
}

func (p *teamsPool) awaitOutput(t *testing.T, line, pattern string) {
	assert.EventuallyWithT(t, func(c *assert.CollectT) {
		assert.Regexp(c, pattern, p.must(t, line))
	}, need.Patience, 10*time.Millisecond)
}

// hostWithoutUsers refuses each Unix user.
type hostWithoutUsers struct{ idleHost }

func (hostWithoutUsers) Accept(*client.Rank) error {
	return fmt.Errorf("no account: %w", client.ErrNoUser)
}

func TestAdvice_NamesARefusedUnixUser(t *testing.T) {
	p := newTeamsPool(t, "user --unix-user nobody7")
	p.joinBatchHost(t, "a", hostWithoutUsers{})
	p.joinBatchHost(t, "b", hostWithoutUsers{})
	p.become(t, "ann")
	id := p.sbatch(t, "--wrap sleep --nodes 2")
	p.awaitOutput(t, "explain "+id, `why: too few hosts can run programs as the Unix user nobody7`)
	assert.NotContains(t, p.must(t, "explain "+id), "--nodes")
}

func TestAdvice_InWebhooks(t *testing.T) {
	var posts lockedBuffer
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { _, _ = io.Copy(&posts, r.Body) }))
	defer receiver.Close()
	p := newTeamsPool(t, "user")
	p.joinBatchHost(t, "full", fullHost{})
	p.sbatch(t, writeBatchScript(t, "#MUSTER --notify "+receiver.URL))
	require.Eventually(t, func() bool { return strings.Contains(posts.String(), "MiB; raise --mem") }, need.Patience, time.Millisecond)
	assert.NotContains(t, posts.String(), "MiB; raise --memory")
}

func TestAdvice_AtTheLimitOfATeam(t *testing.T) {
	p := newTeamsPool(t, "user")
	p.joinBatchHost(t, "a", idleHost{})
	p.must(t, "team set vision --slots 1 --max-slots 2")
	p.become(t, "ann")
	p.awaitLive(t, "wrap-"+p.sbatch(t, "--wrap sleep"))
	single, array := p.sbatch(t, "--wrap sleep"), p.sbatch(t, "--wrap sleep --array 0-1")
	for _, id := range []string{single, array} {
		p.awaitOutput(t, "explain "+id, `^.*\nwhy: waits for a limit of its team: it needs 1 slot, but team vision has a quota of 1 and holds 1\n`)
	}
	p.end(t, array)
	p.end(t, single)
	p.expect(t, "world run-again "+single, 0, `'#MUSTER --preemptible'`)
	p.end(t, single)
	plain := p.must(t, "submit --export NONE -- sleep")
	p.end(t, plain)

	p.become(t, "root")
	p.must(t, "team set vision --slots 0")
	p.become(t, "ann")
	p.expect(t, "again "+single, 1, `'#MUSTER --preemptible'`)
	p.expect(t, "again "+array, 1, `'#MUSTER --preemptible'`)
	p.expect(t, "again "+plain, 1, `add --preemptible`)
}

func TestAdvice_OnARequeue(t *testing.T) {
	t.Parallel()
	p := newKindsPool(t, true)
	allocation := writeBatchScript(t, "#MUSTER --label muster-attended=salloc")
	for args, want := range map[string]string{
		"--wrap sleep":                        `without --requeue`,
		allocation:                            `; call salloc again\n$`,
		"-d singleton -J other " + allocation: `; call salloc again\n$`,
	} {
		id := p.must(t, "sbatch --export NONE --parsable --no-requeue "+args)
		p.awaitLive(t, "-"+id)
		p.expect(t, "scontrol requeue "+id, 1, want)
		p.expect(t, "requeue "+id, 1, want)
	}
}

func TestAdvice_NamesTheIDForATitle(t *testing.T) {
	p := newTeamsPool(t, "user")
	p.become(t, "cat")
	p.sbatch(t, "--wrap sleep -J hang")
	id := p.sbatch(t, "--wrap sleep -J hang --array 0-1")
	for _, line := range []string{"explain hang", "explain hang/0", "logs hang", "ps hang", "wait hang", "cancel hang", "again hang"} {
		p.expect(t, line, 1, `--job-name hang, use its id `+id+`\n$`)
	}
	p.become(t, "dan")
	p.expect(t, "cancel hang", 1, `there is no job hang\n$`)
}

func TestAdvice_OnANewTeam(t *testing.T) {
	p := newTeamsPool(t, "user")
	p.expect(t, "team set vison --gpus 1", 0, `^muster: note: team vison is new, .*'muster team delete vison'\nTEAM`)
	p.expect(t, "team set vison --gpus 2", 0, `^TEAM`)
	p.expect(t, "team set vision --gpus 1", 0, `^TEAM`)
	assert.Regexp(t, `^TEAM`, p.must(t, "team set other --gpus 1"))
}

func TestAdvice_OnAMissingCommandOfSlurm(t *testing.T) {
	t.Parallel()
	for _, line := range []string{"sstat 7", "sstat -j 7"} {
		code, _, errs := muster(t, strings.Fields(line)...)
		assert.Equal(t, 2, code)
		assert.Equal(t, "muster: there is no sstat as in Slurm; the nearest command is 'muster ps'\n", errs)
	}
}

func TestAdvice_OnVariablesOfABatchJob(t *testing.T) {
	t.Parallel()
	p := newKindsPool(t, true)
	for _, sbatch := range []string{"sbatch --export NONE ", "sbatch --export NONE --array 0 "} {
		p.expect(t, sbatch+writeBatchScript(t, "#MUSTER --env MASTER_PORT=1 --env RANK=1"), 0, `^Submitted batch job \d+\n$`)
		p.expect(t, sbatch+writeBatchScript(t, "#MUSTER --env MUSTER_WORLD=w"), 0, `MUSTER_WORLD has no effect`)
	}
}
