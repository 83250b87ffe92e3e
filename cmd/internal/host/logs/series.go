package logs

import (
	"errors"
	"io/fs"
	"os"
	"syscall"

	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/host/series"
	musterv1 "muster/proto/muster/v1"
)

// The series of a run is one more file of its log, and is renamed, counted and deleted with it.
// The servers learn of an ended run from its tail, the end of its output. So a run with a series
// and no output sends an empty tail.

// seriesOf returns the name of the file with the series of a log's run.
func seriesOf(log string) string { return log + ".series" }

// Record adds a reading to the series of a run. It waits for no disk.
func (k *Tracker) Record(order uint64, r series.Reading) {
	if t := k.trackedRun(order); t != nil && !t.ended.Load() {
		t.series.Add(r)
	}
}

// StoreSeries writes the new readings of all runs. It does nothing while another call is running.
func (k *Tracker) StoreSeries() {
	if k.storing.Swap(true) {
		return
	}
	defer k.storing.Store(false)
	for _, t := range k.allTracked() {
		k.storeSeries(t)
	}
}

// storeSeries writes the new readings of a run. After a failure, the next call writes them.
func (k *Tracker) storeSeries(t *tracked) {
	if t.recent != nil || t.series.KeptSince() == 0 { // the run has no log file, or is too short
		return
	}
	k.renaming.Lock()
	defer k.renaming.Unlock()
	if t.ended.Load() { // End has stored them, and the Cleaner may have deleted the log since
		return
	}
	const flags = os.O_WRONLY | os.O_CREATE | syscall.O_NOFOLLOW | syscall.O_NONBLOCK
	if file, err := os.OpenFile(seriesOf(presentName(t.path, t.run.Serial)), flags, 0o640); err == nil {
		_ = t.series.Store(file)
		_ = file.Close()
	}
}

// presentName returns the name that the log of a run has now. Tracker.renaming must be held.
func presentName(latest string, serial uint32) string {
	if serial < serialOf(latest) {
		return earlierLog(latest, serial)
	}
	return latest
}

// readSeries reads the series beside a log. On an error, it also returns an empty series.
func readSeries(log string, order uint64) (*series.Series, error) {
	file, _, err := openRegular(seriesOf(log))
	if err != nil {
		return series.New(order), err
	}
	defer file.Close()
	return series.Read(order, file), nil
}

// Series returns the series of a run at the points of an axis.
func (k *Tracker) Series(run *musterv1.OutputRun, axis *musterv1.SeriesAxis) (*musterv1.Series, error) {
	if t := k.trackedRun(run.GetOrder()); t != nil {
		return t.series.Points(axis), nil
	}
	latest, err := k.pathOf(run)
	if hasStarted := run.GetSerial() != 0; err != nil || !hasStarted {
		return &musterv1.Series{}, err
	}
	k.renaming.Lock()
	defer k.renaming.Unlock()
	log := presentName(latest, run.GetSerial())
	stored, err := readSeries(log, run.GetOrder())
	if errors.Is(err, fs.ErrNotExist) { // a short run has only a log
		_, err = os.Lstat(log)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil, errors.New("it has deleted them with the log")
	}
	return stored.Points(axis), err
}

// emptyTail returns the tail that announces the series of a run; nil if it has none to keep.
func (t *tracked) emptyTail() *musterv1.Excerpt {
	beganMs := t.series.KeptSince()
	if beganMs == 0 {
		return nil
	}
	run := proto.CloneOf(t.run)
	run.BeganUnixMs = beganMs
	return &musterv1.Excerpt{Run: run}
}

// announceSeries adds the run's empty tail to batch, unless the servers already know of the run.
// Tracker.sending must be held.
func (t *tracked) announceSeries(batch *tailBatch) {
	if t.announced || t.sent.Load() > 0 {
		return
	}
	if tail := t.emptyTail(); tail != nil {
		batch.add(tail)
		batch.confirmations = append(batch.confirmations, func() { t.announced = true })
	}
}
