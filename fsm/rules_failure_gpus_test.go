package fsm_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// gpuStories are lines of scripts with ", " between them. They have these further steps:
//
//	+5s                          lets that time pass
//	gpu a 0 74|KIND [boot=B within=1m age=1s seq=N]
//	cards a UUID … [busy]        the inventory; busy avoids the first GPU
//	  [driver=N]                 GPU.driver of all GPUs
//	  [faults=N out=XID closes=1]  the memory of the first GPU
//	close a 0 · return a 0       cordons a GPU; uncordons it
//	  [reason=R]                 the reason of the cordon
//	survivor a [WORLD]           a hello of a host without runs
//	? TEXT · ! TEXT              the summary must have a text; must not
var gpuStories = map[string]string{
	"a world restarts at once and for free": trains + ", upsert other shape=1 exec gpus=1, obey, gpu a 0 74, obey, " +
		"? w Live #2 used 0 on a[2], ? other Live #1, ? HOST " + linkError + ", ? a/0 out: Xid 74; reboot the machine, ! failures",
	"GPUs that come with slots": "upsert w shape=4 per=4 exec restart=all, obey, gpu a 3 48, obey, ? w Pending, ? with GPUs out, " +
		hostB + ", ? w Live #2 used 0 on b[",
	"a pull ends after the driver has failed": pullsImage + ", +5s, fetched w/0, started w/0, ? w Live #1, gpu a 1 79 within=2s, " +
		"exited w/0 code=1, +1s, ? used 0",
	"the application pays": trains + ", gpu a 0 13, obey, ? w Live #1, exited w/0 code=1, +1m, ? w Live #2 used 1 on a[0], ! out:, " +
		"? GPU 0 of a has reported an error of the program (Xid 13)",
	"a late Xid of the application": trains + ", exited w/0 code=1, gpu a 0 31, ? used 1, ? (Xid 31)",
	"its own Xid stays charged":     trains + ", gpu a 0 13, exited w/0 code=1, gpu a 0 74, +1m, ? w Live #2 used 1 on a[1]",
	"an unknown Xid":                trains + ", gpu a 0 200, gpu a 0 200, gpu a 0 63, obey, ? w Live #1, ! out:, ? 2 events",
	"the setting": trains + ", classes 74=ignore,109=repair, gpu a 0 74, ! out:, gpu a 0 109, " +
		"gpu a 0 was_reset, ? a/0 out: Xid 109; repair",
	"no policy": "upsert w shape=1 exec gpus=1, obey, gpu a 0 74, +1h, ? w Live #1, ? may hang, exited w/0 code=1, " +
		"? w Failed, ? HOST " + linkError,
	"no policy and no failure": "upsert w shape=1 exec gpus=1, obey, gpu a 0 74, exited w/0, ? w Completed",
	"a switch":                 trains + ", " + hostB + ", gpu a - switch, obey, ? w Live #2 used 0 on b[0], ? a/0 out, ? a/3 out",
	"a task": "submit j array=0-1 + t shape=1 gpus=1 restart=all, obey, gpu a 1 74, obey, " +
		"? j-0 Live #1, ? j-1 Live #2 used 0 on a[2]",
	"a job of roles": roles + ", gpu a 0 74, obey, obey, ? j-r-0 Live #2, ? j-s-0 Live #2, ? job Live used 0, ! a[0]",
	"an elastic world": "upsert w shape=2 per=1 exec gpus=1 restart=all elastic=2:4, obey, ? a[3], gpu a 1 74, obey, " +
		"? w Live #2 used 0 on a[0] a[2] a[3]",
	"single ranks": "upsert w shape=3 per=1 exec port=7000 gpus=1 restart=failed, obey, " + hostB + ", gpu a 1 74, gpu a 2 48, obey, " +
		"? w Live #3 used 0 on a[0], ! a[1], ! a[2], ! 0 restarted",
	"a standby":          "upsert w shape=1 exec gpus=1 restart=all standby=yes, obey, gpu a 0 74, obey, ? w Live #2 used 0 on a[1]",
	"a fault in a pause": trains + ", exited w/0 code=1, +20s, gpu a 0 74, +1m, ? w Live #2 used 1 on a[1]",
	"late, in the pause": trains + ", exited w/0 code=1, +2s, gpu a 0 74, +1ms, ? w Live #2 used 0 on a[1], ? HOST GPU 0, ! failures",
	"late, a fresh time limit": "upsert w shape=1 exec gpus=1 restart=all pause=30s time=1m may-requeue=yes, obey, +50s, " +
		"exited w/0 code=1, +2s, gpu a 0 74, +1ms, +59s, ? w Live #2 used 0, +2s, ? w Failed",
	"late, a job's fresh time limit": "submit j + r shape=1 gpus=1 restart=all max=0 restarts=2 time=1m may-requeue=yes, obey, " +
		"+50s, exited j-r-0/0 code=1, gpu a 0 74, +1ms, +59s, ? job Live used 0, +2s, ? job Failed",
	"batch scripts": batches + ", +50s, gpu a 0 74, gpu b 1 48, gpu a 2 48, obey, " + stepsHost("c") + ", " + stepsHost("d") +
		", +59s, ? w Live #2 used 0, ? t-0 Live #2 used 0, ? j-main-0 Live #2 used 0",
	"batch scripts that crash first": batches + ", +50s, exited w/0 code=1, exited t-0/0 code=1, exited j-main-0/0 code=1, " +
		"gpu a 0 74, gpu b 1 48, gpu a 2 48, obey, " + stepsHost("c") + ", " + stepsHost("d") +
		", +59s, ? w Live #2 used 0, ? t-0 Live #2 used 0, ? j-main-0 Live #2 used 0",
	"late, from a poll": trains + ", exited w/0 code=1, +35s, gpu a 0 needs_reset within=30s, obey, ? w Live #3 used 0 on a[1]",
	"late, while it gives up": "upsert w shape=2 exec gpus=1 restart=all max=0, obey, exited w/0 code=1, " +
		"gpu a 1 74, obey, ? w Live #2 used 0",
	"late, after its end": "upsert w shape=1 exec gpus=1, obey, exited w/0 code=1, +1s, gpu a 0 74, ? w Failed, ? HOST " + linkError,
	"a task gets the replacement first": "submit j array=0-3 + t shape=1 gpus=1 restart=all, obey, team t weight=1, +1h, " +
		"upsert later shape=1 exec gpus=1, gpu a 0 48, obey, join host:b slots=1 devices=0 features=gpus, obey, " +
		"? j-0 Live #2 used 0 on b[0], ? later Pending",
	"a further fault closes the host": trains + ", gpu a 0 48, obey, ? on a[1], +1s, exited w/0 code=1, gpu a 0 lost within=30s, " +
		"obey, ? used 0",
	"rank 0 moves, and another rank's host is closed": "upsert w shape=2 per=1 exec port=7000 gpus=1 restart=failed max=5 " +
		"pause=30s distinct, " + hostB + ", gpu b 3 79, join host:c slots=1 devices=0 features=gpus, exited w/0 code=1, +2s, " +
		"gpu a 0 79, +1s, ? w Pending, ! b[0]",
	"late, after a task's end": "submit j array=0-2 maxfailed=2 + t shape=1 gpus=1, obey, exited j-0/0 code=1, +1s, gpu a 0 48, " +
		"exited j-1/0 code=1, obey, ? job Live",
	"late, while a job stops":  roles + ", exited j-r-0/0 code=1, gpu a 0 74, obey, obey, ? job Live used 0",
	"late, after a job's stop": roles + ", exited j-r-0/0 code=1, obey, ? job Pending used 1, gpu a 0 74, +1ms, ? job Live used 0, ! a[0]",
	"a program provokes it": trains + ", gpu a 0 119, obey, gpu a 1 119, obey, ? a/1 out, gpu a 2 119, obey, +1m, " +
		"? w Live #4 used 1, ! out:, " +
		"gpu a 2 119, obey, +2m, gpu a 2 119, obey, ? w Failed, ! out:",
	"a board fails":                wide + "gpu a 0 74, gpu a 1 74, obey, gpu a 2 74, gpu a 3 74, ? a/0 out, ? a/3 out, " + hostB + ", ? w Live #2 used 0",
	"a board fails under an array": tasks + "gpu a 0 74, gpu a 1 74, gpu a 2 74, gpu a 3 74, ? a/0 out, ? a/3 out",
	"on all its GPUs": wide + "gpu a 0 119, gpu a 1 119, gpu a 2 119, gpu a 3 119, obey, " + hostB + ", +1s, " +
		"gpu b 0 119, gpu b 1 119, gpu b 2 119, gpu b 3 119, obey, ? used 1, ! out:",
	"an array provokes it": tasks + "gpu a 0 119, +11s, gpu a 1 119, +11s, gpu a 2 119, gpu a 3 119, ! out:, exited j-3/0 code=1, ! HOST",
	"it follows a single rank": "upsert w shape=2 per=1 exec port=7000 gpus=1 restart=failed max=5, obey, +1s, gpu a 1 74, obey, +1s, " +
		"gpu a 2 74, obey, +1s, gpu a 3 74, ! out:",
	"verdicts follow a world": trains + ", +1s, gpu a 0 109, gpu a 0 needs_reset, obey, +1s, gpu a 1 needs_reset, obey, +1s, " +
		"gpu a 2 needs_reset, obey, ? w Failed, ? GPUs unusable, ? a/0 out, ? a/2 out",
	"verdicts follow an array":        tasks + "gpu a 0 lost, +11s, gpu a 1 lost, +11s, gpu a 2 lost, obey, ? job Failed",
	"a verdict after a conviction":    trains + ", " + thrice + ", obey, gpu a 2 needs_reset, obey, ? w Failed, ? a/2 out, ! a/1 out",
	"a relapse outlasts a conviction": "+1s, gpu a 0 48, gpu a 0 was_reset, " + trains + ", " + thrice + ", ? a/0 out, ! a/1 out",
	"a switch needs a reboot": "gpu a 0 48, gpu a - switch, gpu a 0 was_reset, gpu a 1 was_reset, ? a/0 out, ? a/1 out, " +
		"gpu a 0 present boot=2, ! a/0 out",
	"a record refunds one crash": "upsert w shape=1 exec gpus=1 restart=all max=5 pause=1ms, obey, " +
		strings.Repeat("exited w/0 code=1, +1s, ", 3) + "? used 3, gpu a 0 74, obey, ? used 2",
	"late, the reason":             "upsert w shape=1 exec gpus=1, obey, exited w/0 code=1, +1s, gpu a 0 74, ? reason: " + linkError,
	"the driver has the last word": trains + ", gpu a 0 74, gpu a 0 needs_reset, obey, gpu a 1 74, obey, gpu a 2 74, ? a/0 out: Xid 74, ! a/1 out",
	"strikes expire":               trains + ", gpu a 0 74, obey, gpu a 1 74, obey, +25h, gpu a 2 74, obey, ? w Live #4 used 0 on a[3]",
	"a rank never exits": trains + ", gpu a 0 74, scheduler off, at 40s, report host:a, due all, survivor a w, scheduler on, " +
		"? w Pending, ? avoids host a, " + hostB + ", ? w Live #2 used 0 on b[0]",
	"return and relapse": "gpu a 0 74, gpu a 0 present, ? a/0 out, gpu a 0 present boot=2, ! out:, +100h, gpu a 0 48 boot=2, " +
		"gpu a 0 was_reset, gpu a 0 present boot=3, ? twice in a week, return a 0, ! out:, +200h, gpu a 0 48, gpu a 0 was_reset, ! out:",
	"news counts once": "+1m, gpu a 0 74 seq=900, return a 0, gpu a 0 74 seq=900, gpu a 0 74 seq=901 age=1s, ! out:",
	"a cordon":         trains + ", close a 0, obey, ? w Live #1, ? a/0 out: cordoned, exited w/0 code=1, +1m, ? w Live #2 used 1 on a[1]",
	"it stays out": "gpu a 0 74, term, " + hostA + " resumes, leave host:a, cordon a, open a, +48h, " +
		"" + hostA + " key=new, ? a/0 out, save A, " +
		"+1h, restore A, " + hostA + " key=new, " + trains + ", ? on a[1]",
	"it follows its UUID": "gpu a 2 74, cards a A C D, ? a/1 out, ! a/2 out",
	"an outsider":         "cards a A B C D busy, " + trains + ", ? on a[1], cards a A B C D, ! out:",
	"no preemption for a GPU that is out": "set min-run:0s, upsert v shape=2 exec gpus=1 preemptible, " +
		"upsert x shape=2 exec gpus=1, obey, " +
		"close a 0, upsert u shape=1 exec gpus=2 priority=5, +1h, ? v Live #1",
	"a reserved host": "join host:b slots=1 devices=0 only=w, upsert w shape=1 exec reserved restart=all max=1, " +
		"obey, gpu b 0 74, ! out:, " +
		"obey, +1m, ? w Live #2 used 1, exited w/0 code=1, ? w Failed, ? HOST GPU 0 of b",

	"a GPU off the bus closes its host": trains + ", " + neighbour + ", +1s, gpu a 0 79, obey, ? w Pending, ? with GPUs out, " +
		"? other Live #1, ? a/2 out: " + closedByGPU0 + ", upsert cpu shape=1 exec gpus=0, obey, ? cpu Live, " +
		hostB + ", ? w Live #2 used 0 on b[0], ! other Live #2",
	"a crash leaves a closed host": trains + ", +1s, gpu a 1 lost, " + hostB + ", exited w/0 code=1, +1s, ! on a[",
	"a waiting rank leaves it":     trains + ", exited w/0 code=1, +20s, gpu a 1 needs_reboot, +1m, ? w Pending",
	"an operator opens it":         "gpu a 0 79, return a 1, ? a/1 out, return a 0, ! out:, " + trains + ", ? w Live",
	"a reboot opens it": "gpu a 0 79, gpu a 1 present, ? a/1 out, gpu a 1 present boot=2, ! a/1 out, ? a/0 out, " +
		trains + ", ? on a[1]",
	"it opens before the repair": "gpu a 0 79, gpu a 0 needs_repair, gpu a 0 was_reset, ? a/0 out, ! a/1 out",
	"the driver marks all GPUs": trains + ", " + neighbour + ", +1s, gpu a 0 119, gpu a 1 needs_reboot, gpu a 0 needs_reboot, obey, " +
		"? other Live #1, ? a/0 out: Xid 119; reboot, ? a/1 out: " + closedByGPU0 + ", exited other/0 code=1, ? HOST GPU 1",
	"a start before the poll is free": neighbour + ", +1m, " + trains + ", exited w/0 code=1, gpu a 3 lost within=30s, +1ms, " +
		"? w Pending #2 used 0, exited other/0 code=1, ? other Failed, ! reason: GPU 3",
	"a mismatched driver": neighbour + ", +1m, " + trains + ", cards a A B C D driver=2, gpu a 0 no_driver within=30s, " +
		"gpu a 1 no_driver within=30s, obey, ? other Live #1, ? a/3 out: nvidia-smi reports a version mismatch, " +
		"exited w/0 code=1, obey, ? w Pending #2 used 0, ! HOST GPU 0, cards a A B C D, obey, ? w Live #2, ! out:",
	"missing nodes of the driver": "cards a A B C D driver=701, " + trains + ", ? w Pending, " +
		"? a/0 out: nodes of the driver are missing in /dev, cards a A B C D, obey, ? w Live #1, ! out:",
	"a second cordon keeps the reason": "close a 0 reason=fan, close a 0, ? a/0 out: cordoned: fan, " +
		"close a 0 reason=cable, ? a/0 out: cordoned: cable",
	"a GPU off the bus is never provoked away": trains + ", " + thriceOffTheBus + ", ? w Failed, ? a/0 out, ? b/0 out, ? c/0 out",

	"a fabric fails": hostB + ", upsert w shape=8 per=4 exec gpus=1 restart=all, obey, +1s, gpu a 0 needs_reset, gpu b 0 needs_reset, " +
		"gpu a 1 needs_reset, gpu b 1 needs_reset, obey, " + hostC + ", " + hostD + ", ? w Live #2 used 0",
	"a fabric fails under an array": hostB + ", submit j array=0-7 + t shape=1 gpus=1, obey, +1s, gpu a 0 74, gpu a 1 74, gpu b 0 74, " +
		"gpu b 1 74, ? a/0 out, ? b/1 out, ! own fault",
	"a large array meets faults sooner": "leave host:a, join host:a key=new slots=4 devices=" + manyDevices + " features=gpus, " +
		"submit j array=0-3 + t shape=1 gpus=128, obey, +1s, gpu a 0 119, +7h, gpu a 1 119, +7h, gpu a 2 119, ? a/0 out, ? a/2 out",
	"the class of a fatal Xid of a link": "classes 145=repair, gpu a 0 needs_reset xid=145, ? Xid 145; repair",
	"a full list keeps an earlier incident": "leave host:a, join host:a key=new slots=4 devices=" + manyDevices + " features=gpus, " +
		"upsert w shape=1 exec gpus=32 restart=all, obey, +1s, gpu a 0 48, obey, +1s, " + sixteenFaults + "obey, ? w Live #3 used 0",
	"another host reports it late": hostB + ", " + hostC + ", " + hostD + ", upsert w shape=8 per=4 exec gpus=1 restart=all, obey, +1s, " +
		"gpu a 0 needs_reset, gpu a 1 needs_reset, obey, +1s, ? w Live #2, ? b[0, " +
		"gpu b 0 needs_reset within=30s, gpu b 1 needs_reset within=30s, obey, ? w Live #3 used 0",

	"the gravest verdict stands": "gpu a 0 74, gpu a 0 needs_reset, ? a/0 out: Xid 74; reboot, ! a/1 out, " +
		"gpu a 1 48, gpu a 1 advises_reset, gpu a 1 13, ? a/1 out: Xid 48; reset, " +
		"gpu a 1 79, gpu a 1 needs_reset, ? a/1 out: Xid 79; reboot, ? a/2 out, gpu a 1 needs_repair, gpu a 1 lost, ? Xid 79; repair",
	"advice lets the job end": trains + ", gpu a 0 advises_reset, +1h, ? w Live #1, ! may hang, ? a/0 out: it is due for a reset, " +
		"exited w/0 code=1, +1m, ? w Live #2 used 1 on a[1], gpu a 0 was_reset, ! out:",
	"a fault after advice": "+1s, " + trains + ", gpu a 0 advises_reset, gpu a 0 48, obey, ? w Live #2 used 0 on a[1], " +
		"gpu a 0 was_reset, ! out:",
	"Drain P2P clears by itself": "+1s, " + strings.Repeat("gpu a 0 drains_p2p, ? returns by itself, gpu a 0 drained_p2p, ! out:, ", 2) +
		"gpu a 0 drains_p2p, gpu a 0 48, gpu a 0 drained_p2p, ? a/0 out: Xid 48; reset",
	"a reset by the driver": trains + ", gpu a 0 self_reset, exited w/0 code=1, ? used 1, ? was reset by its driver, ! out:",

	"a restore returns no broken GPU": trains + ", save A, gpu a 0 48, restore A, ? a/0 out: Xid 48, obey, defer all release=restored, " +
		"obey, ? w Live #2 used 0 on a[1]",
	"a restore keeps the host closed": "save A, gpu a 0 79, restore A, ? a/1 out",
	"a restore breaks no cleared GPU": "gpu a 0 48, save A, return a 0, restore A, ! out:",
	"a host remembers its fault": trains + ", cards a A B C D faults=1 out=48, obey, ? a/0 out: Xid 48, ? w Live #2 used 0 on a[1], " +
		"return a 0, cards a A B C D faults=1 out=48, ! out:",
	"no rank starts before the memory": twoHosts + ", ? w Starting, ? b[0, cards b A B C D faults=1 out=48, obey, ? w Pending #1, " +
		hostC + ", ? w Live #1 used 0, ! b[",
	"nor on a host that it closes": "cordon a, " + remembersB + ", " + neighbour + ", ? other Starting, " +
		"cards b A B C D faults=1 out=79 closes=1, obey, ? other Pending #1",
	"an empty report suffices":       twoHosts + ", cards b, obey, ? w Live #1",
	"an older agent sends no report": twoHosts + ", join host:b slots=4 devices=0,1,2,3 features=gpus resumes, obey, ? w Live #1",
	"ranks without GPUs do not wait": "cordon a, " + remembersB + ", upsert cpu shape=1 exec gpus=0, obey, ? cpu Live",
	"a restore brings back a forgotten host": "cordon a, " + hostB + ", save A, leave host:b, restore A, " + neighbour +
		", ? other Starting, " + remembersB + " resumes, obey, ? other Starting, cards b A B C D faults=1 out=48, obey, " +
		"? other Live #1 used 0 on b[1]",
	"a host remembers the clearing": "gpu a 0 48, cards a A B C D faults=1, ! out:, gpu a 0 48, cards a A B C D faults=1, ? a/0 out",
}

// sixteenFaults fills the list of the faults that count against a world.
var sixteenFaults = func() (story string) {
	for gpu := 1; gpu <= 16; gpu++ {
		story += fmt.Sprintf("gpu a %d 74, ", gpu)
	}
	return story
}()

// manyDevices names 512 GPUs, for which incidents count for half a day.
var manyDevices = func() string {
	var names []string
	for i := range 512 {
		names = append(names, fmt.Sprint(i))
	}
	return strings.Join(names, ",")
}()

const (
	hostA      = "join host:a slots=4 devices=0,1,2,3 features=gpus,standby"
	imageHost  = "join host:a slots=4 devices=0,1,2,3 features=gpu-memory,gpus,image"
	pullsImage = imageHost + ", cards a A B C D, upsert w shape=1 exec gpus=1 restart=all image=small port=7000, confirm host:a"
	hostB      = "join host:b slots=4 devices=0,1,2,3 features=gpus, obey"
	hostC      = "join host:c slots=4 devices=0,1,2,3 features=gpus, obey"
	hostD      = "join host:d slots=4 devices=0,1,2,3 features=gpus, obey"
	neighbour  = "upsert other shape=1 exec gpus=1, obey"
	trains     = "upsert w shape=1 exec gpus=1 restart=all max=2 pause=30s, obey"
	roles      = "submit j + r shape=1 gpus=1 restarts=2 + s shape=1 gpus=1, obey"
	wide       = "upsert w shape=4 per=4 exec gpus=1 restart=all max=5, obey, +1s, "
	tasks      = "submit j array=0-3 + t shape=1 gpus=1, obey, +1s, "
	thrice     = "gpu a 0 119, obey, gpu a 1 119, obey, gpu a 2 119"
	linkError  = "GPU 0 of a has an NVLink error (Xid 74)"

	remembersB = "join host:b slots=4 devices=0,1,2,3 features=gpu-memory,gpus"
	twoHosts   = remembersB + ", upsert w shape=8 per=4 exec gpus=1, obey"

	closedByGPU0    = "the driver serves no new process after the fault of GPU 0; reboot the machine"
	thriceOffTheBus = "+1s, gpu a 0 79, obey, " + hostB + ", +1s, gpu b 0 79, obey, " + hostC + ", +1s, gpu c 0 79, obey"
)

// batches runs a batch script on the hosts a and b as a world, as a task and as a replica.
var batches = func() string {
	const spec = " shape=2 per=1 distinct gpus=1 port=7000 steps=yes restart=all max=0 may-requeue=yes time=1m, obey"
	return "leave host:a, " + stepsHost("a") + ", " + stepsHost("b") + ", upsert w exec" + spec +
		", submit t array=0 + main" + spec + ", submit j + main" + spec
}()

func stepsHost(name string) string {
	return "join host:" + name + " key=new-" + name + " slots=4 devices=0,1,2,3 features=gpus,steps, obey"
}

// gpuPrologue precedes each of gpuStories.
const gpuPrologue = "term, " + hostA + ", cards a A B C D, "

func TestGPUs(t *testing.T) {
	for name, story := range gpuStories {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			playGPUs(t, gpuPrologue+story)
		})
	}
}

func TestGPUs_OlderRulesIgnoreFaults(t *testing.T) {
	playGPUs(t, "term version=2, "+hostA+", "+trains+", gpu a 0 74, obey, ? w Live #1, ! out:")
}

func TestGPUs_RulesOfVersion3AwaitNoReport(t *testing.T) {
	playGPUs(t, "term version=3, "+hostA+", "+twoHosts+", ? w Live #1")
}

func TestGPUs_RulesOfVersion3KeepTheHostOpen(t *testing.T) {
	playGPUs(t, "term version=3, "+hostA+", cards a A B C D driver=1, "+trains+", gpu a 0 advises_reset, ! out:, save A, "+
		"gpu a 0 79, obey, ? w Live #2 used 0 on a[1], gpu a 0 needs_reset, ? Xid 79; reset it, restore A, ! out:")
}

// Later rules hold this world, since its run has changed after the save.
func TestGPUs_PulledImageAwaitsTheReportAfterARestore(t *testing.T) {
	playGPUs(t, "term version=7, "+hostA+", cards a A B C D, "+pullsImage+", save A, "+imageHost+" resumes, restore A, fetched w/0, "+
		"? the state of their GPUs")
}

func playGPUs(t *testing.T, story string) *fsmtest.Machine {
	s := &script{Machine: fsmtest.NewMachine(), present: map[string]*musterv1.ProcRef{}, names: map[uint32]string{}}
	s.Manual, s.saved = true, map[string]*file{}
	for i, step := range strings.Split(story, ", ") {
		lines := []string{step}
		if passed, err := time.ParseDuration(step); err == nil {
			s.ClockNs += int64(passed)
			lines = []string{"report host:a", "due all", "obey"}
		} else if step[0] == '?' || step[0] == '!' {
			summary := s.gpuSummary()
			require.Equal(t, step[0] == '?', strings.Contains(summary, step[2:]), "step %d: %s\n%s", i, step, summary)
			continue
		} else if c := s.gpuCommand(strings.Fields(step)); c != nil {
			require.Nil(t, s.Append(s.Seal(c)).Outcomes[0].GetRefusal(), step)
			lines = []string{"tick"}
		}
		for _, line := range lines {
			_, err := s.line("quiet " + line)
			require.NoError(t, err, line)
		}
		require.NoError(t, s.roundTrip(), step)
		require.NoError(t, s.State.CheckEnds(), step)
	}
	return s.Machine
}

func (s *script) gpuCommand(words []string) *musterv1.Command {
	args, o := split(words[1:])
	r := &musterv1.GPUReport{Boot: o["boot"]}
	switch words[0] {
	case "gpu":
		n := &musterv1.GPUNews{Device: args[1], Seq: o.number("seq", uint64(len(s.Log)))}
		n.WithinNs, n.AgeNs = o.duration("within"), o.duration("age")
		if n.Kind = musterv1.GPUNews_Kind(musterv1.GPUNews_Kind_value["KIND_"+strings.ToUpper(args[2])]); n.Kind == 0 {
			n.Kind, n.Xid = musterv1.GPUNews_KIND_XID, atou(args[2])
		} else {
			n.Xid = uint32(o.number("xid", 0))
		}
		r.News = append(r.News, n)
	case "cards":
		driver := musterv1.GPU_Driver(o.number("driver", 0))
		for i, uuid := range args[1:] {
			if uuid == "busy" {
				r.Gpus[0].Avoided = true
			} else {
				r.Gpus = append(r.Gpus, &musterv1.GPU{Device: fmt.Sprint(i), Uuid: uuid, Driver: driver})
			}
		}
		if faults := uint32(o.number("faults", 0)); faults > 0 {
			r.Gpus[0].Memory = &musterv1.GPUMemory{Faults: faults}
		}
		if xid := uint32(o.number("out", 0)); xid > 0 {
			r.Gpus[0].Memory.Out = &musterv1.GPUFault{Kind: musterv1.GPUNews_KIND_XID, Xid: xid}
			r.Gpus[0].Memory.ClosesHost = o.number("closes", 0) > 0
		}
	case "close", "return":
		state := map[string]musterv1.Scheduling_State{"close": musterv1.Scheduling_STATE_CORDONED}[words[0]]
		return commandOf(nil, &musterv1.ScheduleHostRequest{Meta: s.meta(o), Host: args[0], Gpus: args[1:], State: state, Reason: o["reason"]})
	case "classes":
		changes := []*musterv1.SettingChange{{Name: "xid-classes", List: words[1]}}
		return commandOf(nil, &musterv1.SetRequest{Meta: s.meta(o), Changes: changes})
	case "survivor":
		hello := s.hello([]string{"host:" + args[0]}, options{"features": "gpus"})
		hello.Members[0].Survivors = []*musterv1.Survivor{{World: args[1], Devices: []string{"0"}}}
		return commandOf(nil, hello)
	default:
		return nil
	}
	r.Host = s.ref("host:" + args[0])
	return s.Answers(&musterv1.Answer{Body: &musterv1.Answer_Gpus{Gpus: r}})
}

func (s *script) gpuSummary() string {
	var b strings.Builder
	places, events := map[string]string{}, 0
	hosts, _ := s.State.Hosts(fsm.AllRights(), &musterv1.HostsRequest{})
	for _, h := range hosts.Hosts {
		for _, p := range h.Places {
			places[p.World] += fmt.Sprintf(" %s%v", h.Name, p.Devices)
		}
		for _, g := range h.Gpus {
			if g.WhyOut != "" {
				fmt.Fprintf(&b, "%s/%s out: %s\n", h.Name, g.Gpu.Device, g.WhyOut)
			}
		}
		if len(h.Failures) > 0 {
			fmt.Fprintln(&b, h.Name, "has failures")
		}
	}
	view, _ := s.State.View(&musterv1.ViewRequest{IncludeEnded: true})
	for _, w := range view.Worlds {
		fmt.Fprintf(&b, "%s %s #%d used %d on%s\n", w.World, fsm.StatusName(w.Condition.Status), w.Attempt, w.Restarts, places[w.World])
		for _, c := range append([]*musterv1.Cause{w.FirstCause}, w.EarlierCauses...) {
			fmt.Fprintln(&b, c.GetFault(), c.GetText())
		}
		fmt.Fprintln(&b, "reason:", w.Condition.Reason)
		b.WriteString(s.explain(w.World))
	}
	for _, j := range s.State.Jobs(fsm.AllRights(), &musterv1.JobsRequest{IncludeEnded: true}).Jobs {
		fmt.Fprintf(&b, "job %s used %d\n", fsm.StatusName(j.Condition.Status), j.Roles[0].Restarts)
	}
	for _, e := range s.State.Events(0, 0) {
		if e.Kind == musterv1.Event_KIND_GPU {
			events++
		} else if e.Kind == musterv1.Event_KIND_RESTARTED {
			fmt.Fprintln(&b, e.Ranks[0], "restarted") // the first rank
		}
	}
	return fmt.Sprint(b.String(), events, " events")
}
