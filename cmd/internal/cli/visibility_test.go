package cli

import (
	"context"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// newVisiblePool returns a pool in which cat and ann, of two teams, see each other's jobs.
func newVisiblePool(t *testing.T) partitionedPool {
	p := newPartitionedPool(t)
	p.become(t, "root")
	p.must(t, "cluster set visibility=pool")
	p.become(t, "ann")
	return p
}

func TestVisibility_OthersSeeTheSameStateAndKindOfReason(t *testing.T) {
	p := newVisiblePool(t)
	const submit = "submit --export NONE "
	p.must(t, submit+"--name unfit --on rack=none -- sleep")
	p.must(t, submit+"--name later --on rack=none --after unfit -- sleep")
	p.must(t, submit+"--name first --hold -- sleep")
	p.must(t, submit+"--name never --after first -- sleep")
	p.must(t, "cancel first")
	for _, who := range []string{"ann", "cat"} {
		p.become(t, who)
		p.prints(t, "squeue -h -t all -Si -o %T:%r",
			"PENDING:BadConstraints\nPENDING:BadConstraints\nCANCELLED:None\nCANCELLED:DependencyNeverSatisfied\n")
	}
	p.expect(t, "queue", 0, `#1 [^\n]* does not fit the present hosts or limits\n`)
	p.expect(t, "jobs --all", 0, `#1 [^\n]* cannot start; does not fit the present hosts or limits\n`)
}

func TestVisibility_ThePartitionOfAHiddenHostIsHidden(t *testing.T) {
	p := newVisiblePool(t)
	p.become(t, "root")
	token := strings.TrimSpace(p.must(t, "access add box --role host --team vision --lasting"))
	host, err := client.New(client.Config{Servers: []string{p.server}, Token: token})
	require.NoError(t, err)
	t.Cleanup(func() { _ = host.Close() })
	ctx, cancel := context.WithTimeout(t.Context(), need.Patience)
	defer cancel()
	_, err = host.Join(ctx, client.MemberConfig{
		Machine: "box", Key: "box", Address: "tcp:127.0.0.1", Host: idleHost{}, Labels: map[string]string{"partition": "own"},
		Offer: &musterv1.HostSpec{Slots: 8, MilliCpus: 8000, Features: strings.Fields("environment exec gpus notices private script steps unprivileged")},
	})
	require.NoError(t, err)

	p.become(t, "ann")
	p.sbatch(t, "-w box")
	p.sbatch(t, "-w g1")
	p.prints(t, "squeue -h -Si -o %t:%P", "R:own\nR:gpu\n")
	p.become(t, "cat")
	p.prints(t, "squeue -h -Si -o %t:%P", "R:(hidden)\nR:gpu\n")
}

func TestVisibility_JobsTakesTheNumberOfAnotherTeamsJob(t *testing.T) {
	p := newVisiblePool(t)
	named := p.sbatch(t, "--hold")
	p.sbatch(t, "--hold")
	p.become(t, "cat")
	own := p.sbatch(t, "--hold -J own")
	p.expect(t, "jobs --all "+named, 0, `^JOB [^\n]*\n#`+named+` +ann [^\n]*\n$`)
	p.expect(t, "jobs --all "+named+" "+own, 0, `^JOB [^\n]*\nown-`+own+` +cat [^\n]*\n#`+named+` +ann [^\n]*\n$`)
	p.expect(t, "jobs "+named, 0, `^No jobs of yours to list.* --all for other users' jobs`)
	p.expect(t, "jobs --all 99", 1, `there is no job 99`)

	p.become(t, "root")
	p.must(t, "cluster set visibility=team")
	p.become(t, "cat")
	p.expect(t, "jobs --all "+named, 1, `there is no job `+named)
}
