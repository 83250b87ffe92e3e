package fsm_test

import (
	"maps"
	"math/rand/v2"
	"strings"
	"testing"
)

const (
	lastTry     = " shape=1 gpus=1 restart=all max=0"
	crashes     = ", obey, +1m, exited w/0 code=1"
	lastCrash   = "upsert w exec" + lastTry + crashes
	strictArray = "submit j array=0-7 maxfailed=1 + t shape=1 gpus=1, obey, +1m, exited j-0/0 code=1, exited j-1/0, obey"
	neighbours  = "upsert w shape=2 per=1 exec port=7000 gpus=1 restart=failed"
)

// lateXidStories are the gpuStories on the wait for an Xid, and on its refund.
var lateXidStories = map[string]string{
	"a wait saves the last attempt": lastCrash + ", +4s, ? w Stopping, ? unless the fault of a GPU, gpu a 0 48, obey, " +
		"? w Live #2 used 0 on a[1]",
	"a wait lasts five seconds":          lastCrash + ", +5s, ? w Stopping, +1ms, ? w Failed",
	"a wait outlasts a harmless Xid":     lastCrash + ", gpu a 0 45, +1s, gpu a 0 48, obey, ? w Live #2 used 0",
	"a wait ignores other GPUs":          lastCrash + ", gpu a 1 48, +6s, ? w Failed",
	"a wait ends with a stop":            lastCrash + ", stop w, ? w Failed",
	"a wait outlasts a leader":           lastCrash + ", +4s, term, +1500ms, gpu a 0 48, obey, ? w Live #2 used 0",
	"a wait outlasts a restore":          lastCrash + ", +1s, save A, +1h, rewind A, +3s, gpu a 0 48, obey, ? w Live #2 used 0",
	"a wait ends after a restore":        lastCrash + ", +1s, save A, +1h, rewind A, +4s, ? w Stopping, +1ms, ? w Failed",
	"a wait hides the crash from others": lastCrash + ", submit j after=w + r, +2s, gpu a 0 48, obey, exited w/0, obey, ? job Live",
	"a wait counts from the crash": "upsert w shape=2 exec gpus=1 restart=all max=0" + crashes +
		", +3s, +2s, ? w Stopping, +1ms, ? w Failed",
	"a wait obeys max-grace":   "set max-grace:1s, " + lastCrash + ", drain a, +1s, ? w Stopping, +1ms, ? w Failed",
	"a wait with a drain":      lastCrash + ", drain a, " + hostB + ", gpu a 0 48, obey, ? w Live #2 used 0 on b[0]",
	"no wait without a policy": "upsert w shape=1 exec gpus=1" + crashes + ", ? w Failed",
	"no wait without a GPU":    "upsert w shape=1 exec gpus=0 restart=all max=0" + crashes + ", ? w Failed",
	"no wait for a restart":    "upsert w shape=1 exec gpus=1 restart=all max=1" + crashes + ", ? #2 used 1",
	"no wait on a reserved host": "join host:b slots=1 devices=0 only=w features=gpus, cards b E, upsert w exec reserved" +
		lastTry + crashes + ", ? w Failed",

	"a wait saves a replica":      "submit j + r" + lastTry + ", obey, exited j-r-0/0 code=1, +2s, gpu a 0 48, obey, ? j-r-0 Live #2",
	"no wait for a job's restart": "submit j + r" + lastTry + " restarts=1, obey, exited j-r-0/0 code=1, ? job Pending used 1",
	"a wait saves a job": "submit j + r shape=1 gpus=1 restarts=1, obey, exited j-r-0/0 code=1, +1m, exited j-r-0/0 code=1, " +
		"+2s, gpu a 0 48, obey, ? job Live used 1, ? j-r-0 Live #3",
	"a wait for the GPU of a peer": "submit j + r" + lastTry + " + s shape=1 gpus=0 restart=all max=0, obey, " +
		"exited j-s-0/0 code=1, exited j-r-0/0 code=1, +2s, gpu a 0 48, obey, ? j-r-0 Live #2, ? j-s-0 Live #2",

	"a wait saves an array": strictArray + ", +2s, ! j-4 Live, gpu a 0 48, obey, ? j-0 Failed, ? j-4 Live, ? job Live",
	"a wait starts no task": strictArray + ", +5s, ! j-4 Live, +1ms, ? job Failed, ? j-4 Stopped",
	"a wait saves a task": "submit j array=0-7 maxfailed=1 + t" + lastTry + ", obey, exited j-0/0 code=1, exited j-1/0, " +
		"+2s, ! j-4 Live, gpu a 0 48, obey, ? j-4 Live, exited j-2/0, obey, ? j-0 Live #2",
	"a wait holds no array that goes on": "submit j array=0-7 maxfailed=2 + t" + lastTry + ", obey, exited j-0/0 code=1, " +
		"exited j-1/0, obey, ? j-0 Stopping, ? j-4 Live",
	"a wait for the Xid of an earlier task": "submit j array=0-7 maxfailed=2 + t shape=1 gpus=1, obey, exited j-0/0 code=1, " +
		"? j-0 Failed, exited j-1/0 code=1, +2s, ? j-1 Stopping, gpu a 0 48, obey, ? j-1 Failed, ? j-5 Live",

	"a refund finds its rank": neighbours + " max=3 pause=1ms, obey, exited w/0 code=1, +1s, exited w/1 code=1, +1s, ? used 2, " +
		"gpu a 0 48, obey, ? used 1, progress w/1 step=50, ? used 0",
	"a refund saves another rank": neighbours + " max=1 pause=1ms, obey, exited w/0 code=1, +1s, exited w/1 code=1, " +
		"gpu a 0 48, obey, +1s, ? w Live #3 used 1",
}

// A task whose image arrives during the wait of another is released only if its array goes on.
func TestGPUs_WaitHoldsTaskThatPulls(t *testing.T) {
	const held = "term, join host:a slots=4 devices=0,1,2,3 features=gpus,image, cards a A B C D, " +
		"submit j array=0-1 maxfailed=1 + t shape=1 gpus=1 image=small port=7000, confirm host:a, " +
		"fetched j-0/0, started j-0/0, exited j-0/0 code=1, ? j-0 Stopping, fetched j-1/0, +2s, ? its hosts have its image, "
	playGPUs(t, held+"gpu a 0 48, ! its hosts have its image, started j-1/0, ? j-1 Live")
	playGPUs(t, held+"+4s, ? j-1 Stopped, ? job Failed")
}

func init() { maps.Copy(gpuStories, lateXidStories) }

func TestGPUs_RulesOfVersion4AwaitNoXid(t *testing.T) {
	playGPUs(t, "term version=4, "+hostA+", cards a A B C D, "+lastCrash+", ? w Failed")
}

// The histories seldom have two events within one wait. These stories crowd them into it, and
// demand that no task or world is left waiting afterwards.
func TestGPUs_EveryWaitEnds(t *testing.T) {
	t.Parallel()
	jobs := []struct{ submission, stem string }{
		{"submit j array=0-5 maxfailed=2 + t shape=1 gpus=1", "j"},
		{"submit j array=0-5 maxfailed=1 + t" + lastTry, "j"},
		{"submit j + r replicas=3 min=2" + lastTry, "j-r"},
		{"submit j + r replicas=3 min=1 restarts=1" + lastTry, "j-r"},
	}
	events := []string{
		"gpu a 0 48", "gpu a 1 79", "gpu a 1 13", "gpu a 2 needs_reset within=30s",
		"+3s", "term", "save A, restore A", "drain a", "stop X-1", "stop X-2",
	}
	for seed := range uint64(*histories) {
		job, rng := jobs[int(seed)%len(jobs)], rand.New(rand.NewPCG(seed, 0))
		story := job.submission + ", obey, +1m, exited X-0/0 code=1, +1s, exited X-1/0 code=1"
		for _, i := range rng.Perm(len(events))[:3] {
			story += ", " + events[i]
		}
		story = strings.ReplaceAll(story, "X", job.stem)
		t.Run(story, func(t *testing.T) {
			playGPUs(t, gpuPrologue+story+", +8s, obey, ! Stopping #, ! Starting #")
		})
	}
}
