package batchnode

import (
	"context"
	"fmt"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// The script and all tasks of a node share one progress file, and the agent judges its silence. But
// only a program that runs can hang. So a node tells its agent whether it is on duty:
//
//	THE NODE RUNS    IT IS ON DUTY
//	nothing          never; that includes a head that waits for the other nodes
//	only the script  unless the last report came from a task, on any node
//	tasks            once they have reported
//	task 0           also before that, on the head or a node that has reported earlier; the head
//	                 is relieved of this when the tasks of a worker begin to report
//
// For example, a training reports on two nodes, and ends. The script may then copy files for any
// time. An evaluation on the head puts that node on duty again, with its whole limit.

// dutyPoll is how often a node looks for a new report in its progress file.
const dutyPoll = 250 * time.Millisecond

// A Shift counts how often a node has gone on or off duty. It is the content of Config.DutyFile, as
// a decimal number. With a mere flag, the agent could miss the short break between two steps.
type Shift uint64

// IsOnDuty reports whether the hang policy applies to the node.
func (s Shift) IsOnDuty() bool { return s%2 == 1 }

// duty decides whether a node is on duty. It is nil in a job without a hang policy, and the methods
// that note events then do nothing. Safe for concurrent use.
type duty struct {
	file     *os.File
	progress string // the path of the progress file
	// firstReports gets a value when tasks begin to report. A worker passes that on to the head.
	firstReports chan struct{}

	mu         sync.Mutex
	shift      Shift
	stored     Shift
	lastReport unix.Timespec // the stamp of the progress file; zero before the first report

	runsScript       bool
	parts, leading   int // the parts that run, and those of them with a task 0
	taskReportedLast bool
	// These two are cleared when a node without tasks gets some.
	tasksHaveReported, isRelieved bool
}

// newDuty creates the file of a node that is off duty. It returns nil if path is empty.
func newDuty(path, progress string) (*duty, error) {
	if path == "" {
		return nil, nil
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return nil, err
	}
	d := &duty{file: file, progress: progress, firstReports: make(chan struct{}, 1)}
	d.store()
	return d, nil
}

func (d *duty) isOn() bool {
	if d.parts == 0 {
		return d.runsScript && !d.taskReportedLast
	}
	isKnownToReport := d.runsScript || d.lastReport != (unix.Timespec{})
	awaitsTaskZero := d.leading > 0 && isKnownToReport && !d.isRelieved
	return d.tasksHaveReported || awaitsTaskZero
}

// follow looks for reports until ctx ends.
func (d *duty) follow(ctx context.Context) {
	for ctx.Err() == nil {
		time.Sleep(dutyPoll)
		d.update(func() {})
	}
}

func (d *duty) noteScript(runs bool) { d.update(func() { d.runsScript = runs }) }

func (d *duty) noteReportOfWorker() {
	d.update(func() { d.taskReportedLast, d.isRelieved = true, true })
}

// notePart notes that the tasks of a step run on this node, until ended is called.
func (d *duty) notePart(hasTaskZero bool) (ended func()) {
	count := func(change int) {
		d.update(func() {
			if d.parts == 0 {
				d.tasksHaveReported, d.isRelieved = false, false
			}
			d.parts += change
			if hasTaskZero {
				d.leading += change
			}
		})
	}
	count(1)
	return func() { count(-1) }
}

// update applies an event. It looks for a report first, which belongs to what ran before the event.
func (d *duty) update(event func()) {
	if d == nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lookForReport()
	event()
	if d.isOn() != d.shift.IsOnDuty() {
		d.shift++
	}
	if d.shift != d.stored {
		d.store()
	}
}

func (d *duty) lookForReport() {
	var stat unix.Stat_t
	err := unix.Stat(d.progress, &stat)
	if err != nil || stat.Mtim == d.lastReport {
		return
	}
	d.lastReport = stat.Mtim
	d.taskReportedLast = d.parts > 0
	if d.parts == 0 || d.tasksHaveReported {
		return
	}
	d.tasksHaveReported = true
	select {
	case d.firstReports <- struct{}{}:
	default:
	}
}

// store overwrites the file in place, which most full disks allow. Otherwise the next poll tries
// again. The agent reports such a disk, and detects no hang meanwhile.
func (d *duty) store() {
	_, err := d.file.WriteAt(fmt.Append(nil, d.shift), 0)
	if err == nil {
		d.stored = d.shift
	}
}
