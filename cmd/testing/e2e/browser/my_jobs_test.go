package browser

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	musterv1 "muster/proto/muster/v1"
)

// TestFailedTask: a user finds a failed task of 1,000 and its output, among 200 jobs of others. It
// is not the array's first failure, and it has ended before worlds that the cluster has forgotten.
func TestFailedTask(t *testing.T) {
	t.Parallel()
	axe := readAxe(t)
	play(t, func(s *stage) {
		s.host("gpu-a", 8, "--devices", "0-7")
		token := s.muster("access add ann --role operator --lasting")
		ann := s.as(token)
		ann.muster("submit --name sweep --array 0-999 --gpus 1 --export NONE --cwd", s.Dir, "--", "sh", "-c",
			`case $MUSTER_ARRAY_INDEX in 0) exit 3;; 17) echo reading shard 17; echo the shard is damaged; exit 5;; esac`)
		s.muster("submit --name last --after-any sweep --wait --export NONE --cwd", s.Dir, "--", "true")
		var others errgroup.Group
		for i := range 200 {
			others.Go(func() error {
				spec := &musterv1.WorldSpec{World: fmt.Sprint("other-", i), Shape: &musterv1.Shape{Open: true}}
				_, err := s.Client.Cluster().UpsertWorld(s.ctx, &musterv1.UpsertWorldRequest{Spec: spec})
				if err == nil && i%2 == 0 {
					_, err = s.Client.Cluster().Stop(s.ctx, &musterv1.StopRequest{Worlds: []string{spec.World}})
				}
				return err
			})
		}
		require.NoError(t, others.Wait())

		p := s.open(s.url(""), axe)
		p.enterToken(token)
		p.seeAtOnce(".jobs tbody tr:only-child", "998 completed, 2 failed")
		p.click(".jobs a", "sweep")
		p.seeAtOnce(".facts div", "Exit code 5Task 17")
		p.accessible("array")
		p.click(".facts a", "17")
		p.seeAtOnce(".why .output", "reading shard 17\nthe shard is damaged")

		p.visit("#/w/sweep-17/0")
		p.see(".rank", "reading shard 17", "End of the output")
		p.visit("#/w/sweep-1")
		p.see(".head", "Completed", "Part of job sweep", "has been deleted")
		p.visit("#/jobs?all=1")
		p.see("main", "other-", "There are more jobs")
	})
}

// TestJobList widens and narrows the list, and follows a job into the history.
func TestJobList(t *testing.T) {
	t.Parallel()
	axe := readAxe(t)
	play(t, func(s *stage) {
		s.share()
		s.muster("submit --name sweep --array 0-9 --gpus 1 --on rack=r9 --label kind=scan --export NONE -- true")
		p := s.enter(axe)
		p.see(".jobs tbody tr:only-child", "sweep", "10 waiting", "1 GPU", "no host in service meets its requirements")
		p.click(".chip", "All")
		p.see(".jobs tr", "5 ranks5 GPUsgpu-", " of 4hannvision")
		// The forecast is only shown if it falls into another minute than the reservation.
		p.until(`/3 GPUsstarts (about [^,]+, )?by /.test(document.querySelector(".jobs").textContent)`)
		s.cue("speech.1.fail", traceback)
		p.see(".jobs .reason", lastLine)
		p.accessible("all")
		p.phone()
		p.fits()
		p.keep("phone")
		p.laptop()
		for filter, job := range map[string]string{"q=kind%3Dscan": "sweep", "q=rai": "train", "status=STATUS_FAILED": "speech"} {
			p.visit("#/jobs?all=1&" + filter)
			p.see(".jobs tbody tr:only-child", job)
		}
		p.visit("#/jobs/sweep")
		p.see(".why", "No host in service meets its requirements", "GPUs1")

		s.muster("cluster set ended-worlds=1")
		s.muster("world stop eval")
		s.muster("world create speech --open")
		p.visit("#/jobs?all=1&status=STATUS_FAILED")
		p.see(".lead", "the last day")
		p.click(".chip", "90 days")
		p.see(".lead", "90 days")
		p.click(".jobs a[href*='@']", "speech")
		p.see("main", "Only this history record remains", "exited with code 17", "Ownerbob", "GPUs2")
		p.accessible("record")

		s.muster("team set audio --max-gpus-per-user 3 --max-slots-per-user 0")
		p.visit("#/queue")
		p.see(".grid td", "at most 4, 3 per user", "0 per user")

		p.refusals.Store(true)
		p.visit("#/jobs/unknown")
		p.see("h1", "There is no job unknown")
		p.visit("#/jobs?q=[")
		p.see(".note", "pattern")
	})
}
