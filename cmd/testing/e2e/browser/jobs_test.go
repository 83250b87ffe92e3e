package browser

import "testing"

// TestJobs follows an array from the list to a world and back, retries a task, and stops the job.
func TestJobs(t *testing.T) {
	t.Parallel()
	axe := readAxe(t)
	play(t, func(s *stage) {
		s.host("gpu-a", 3)
		p := s.enter(axe)
		p.see("main", "My jobs", "No job matches")
		s.muster("submit --name sweep --array 0-2 --export NONE --cwd", s.Dir, "--", "./train")
		p.see(".jobs tr", "sweep", "3 running")
		p.click(".jobs a", "sweep")
		p.seeAtOnce(".why .output", "begins attempt 1")
		s.cue("sweep-1.0.fail", traceback)
		p.see(".facts div", "Exit code 17Task 1", "First causesweep-1")
		p.see(".why", lastLine)
		p.see(".spent", "in all tasks", "% running")
		p.accessible("job")
		p.keep("job")

		p.click(".troubles a", "sweep-2")
		p.see(".head", "A task of job sweep")
		p.click(".head a", "sweep")
		p.act("Retry failed…", "muster job retry sweep")
		p.see(".head", "3 running")
		p.phone()
		p.fits()
		p.keep("phone")

		p.click("main button", "Stop…")
		p.focus("dialog input", "")
		p.press("sweep")
		p.confirm()
		p.see("h1", "Stopped")
	})
}

// TestRunAgain_OnlyIfPossible: a page has no button that the servers would refuse.
func TestRunAgain_OnlyIfPossible(t *testing.T) {
	t.Parallel()
	play(t, func(s *stage) {
		s.muster("world create plain --procs 1 -- true")
		s.muster("world create shell --procs 1 --label muster-attended=shell -- true")
		s.muster("world create allocation --procs 1 --label muster-attended=salloc -- true")
		s.muster("submit --name sweep --array 0-0 --export NONE -- true")
		s.muster("cancel plain shell allocation sweep")
		p := s.enter()
		p.visit("#/w/plain")
		p.see("button", "Run again")
		for _, name := range []string{"shell", "allocation", "sweep-0"} {
			p.visit("#/w/" + name)
			p.see("h1", name+" Stopped")
			p.see(".why", "")
			p.miss("button", "Run again")
		}
	})
}

// TestBatchJobs has a job with an error, and one that depends on it and hangs.
func TestBatchJobs(t *testing.T) {
	t.Parallel()
	axe := readAxe(t)
	play(t, func(s *stage) {
		s.host("gpu-a", 16, "--devices", "0-3")
		s.sbatch("typo", "echo ValueError; exit 1")
		s.sbatch("plot", "#SBATCH -d afterany:1 --gres gpu:4\n#MUSTER --hang-after 1s\nseq 50\n"+hangs)
		p := s.enter(axe)
		p.see(".needy:first-child", "plot-2Hung1 node4 GPUsnode 0 on gpu-a has made no progress")
		p.see(".jobs tr:not(.needy)", "typo-1Failed", "node 0 on gpu-a exited")
		p.see("h1", "1 job needs you.")
		p.see(".badge.hurt", "1")
		p.miss("main", "main-0")
		p.accessible("list")

		p.click(".jobs a", "plot-2")
		p.seeAtOnce(".why .output", "step 7")
		p.see("h1", "plot-2 Hung")
		p.see(".roll h2", "Nodes")
		p.miss(".label", "")
		p.until(`!/rank|healthy/i.test(document.querySelector("main").innerText.replace(document.querySelector(".output").innerText, ""))`)
		p.accessible("hung")
		p.visit("#/w/plot-2-main-0/0")
		p.see(".rank", "Node 0 Alive", "Machine")
		p.miss("button", "Restart")

		p.visit("#/hosts")
		p.see(".hosts tr", "4 / 4 GPUsplot-2 ")
		p.miss(".bar .vacant", "")
		p.miss(".hosts", "failure")
		p.accessible("hosts")
		p.visit("#/hosts?trouble=yes")
		p.see(".note", "No host matches")

		p.visit("#/?status=STATUS_FAILED")
		p.at(allJobs + "&status=STATUS_FAILED")
		p.see(".jobs tbody tr:only-child", "typo-1")
	})
}
