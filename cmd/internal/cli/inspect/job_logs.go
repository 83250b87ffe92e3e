package inspect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/render"
	"muster/cmd/internal/terminal"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

const (
	// followedAtOnce is the number of worlds whose output is requested at the same time.
	followedAtOnce = 8
	// A search for new worlds begins with a small page, since it mostly finds none.
	firstWorldsPage, laterWorldsPage = 8, 1000
)

// printWorldOrJob prints the output of the requested world, or else of the job with that name.
func (f *logsFlags) printWorldOrJob(c *base.Globals, cmd *cobra.Command, cluster *client.Cluster) error {
	req := f.request
	if part := f.waitingPart(c, cmd, cluster); part != nil {
		return f.printAtItsTurn(c, cmd, cluster, part)
	}
	err := f.printRemote(c, cmd, cluster)
	ctx, cancel := context.WithTimeout(cmd.Context(), c.Timeout)
	defer cancel()
	found := lookup.JobInstead(ctx, cluster, err, &musterv1.JobsRequest{Job: req.World, Generation: req.Generation})
	if found == nil {
		// The name may be a task without a world. If the task has just got its world, try again.
		err = lookup.OrAbsent(ctx, cluster, err, req.World, req.Generation, func() error {
			if req.Cursor != nil { // The world was found, and has gone since.
				return err
			}
			return f.printRemote(c, cmd, cluster)
		})
		if absent, ok := errors.AsType[*lookup.Absent](err); ok && absent.Waits() {
			return f.printAtItsTurn(c, cmd, cluster, absent)
		} else if ok || lookup.IsNotFound(err) {
			return f.printForgotten(c, cmd, cluster, err)
		}
		return err
	}
	job := found.Jobs[0]
	selectsRun := req.Rank != nil || req.Attempt != 0 || req.AtUnixMs != 0
	switch {
	case selectsRun && !lookup.HasOneWorld(job):
		return lookup.SeveralWorlds(job)
	case req.AroundFailure && job.GetFailedWorld() == "":
		return fmt.Errorf("no task or replica of job %s is known to have failed; see 'muster explain %[1]s'", job.GetJob())
	case req.AroundFailure:
		req.World, req.Generation = job.GetFailedWorld(), 0
		fmt.Fprintln(cmd.ErrOrStderr(), "muster: the first cause is in", render.OneLine(req.World))
		return f.printRemote(c, cmd, cluster)
	}
	logs := &jobLogs{c: c, cmd: cmd, cluster: cluster, follow: f.follow, name: job.GetJob(), generation: job.GetGeneration(), template: req}
	return logs.print()
}

// waitingPart returns the requested task or replica if --follow is set and it waits for its turn,
// and otherwise nil. Without this check, a retried task would show the output of its old failure.
func (f *logsFlags) waitingPart(c *base.Globals, cmd *cobra.Command, cluster *client.Cluster) *lookup.Absent {
	req := f.request
	mayBePart := lookup.IsNumber(req.World[strings.LastIndex(req.World, "-")+1:]) // as in sweep-42-7
	if !f.follow || req.Generation != 0 || !mayBePart {
		return nil
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), c.Timeout)
	defer cancel()
	found, _ := cluster.FindJob(ctx, &musterv1.FindJobRequest{Name: req.World}) // The request for the output reports a lasting error.
	part := &lookup.Absent{Found: found}
	isPartWithoutWorld := found.GetPart() != nil && found.Part.Generation == 0
	if isPartWithoutWorld && part.Waits() {
		return part
	}
	return nil
}

// printAtItsTurn reports that a task or replica has no output yet. With --follow, it waits until
// the part has a world, and prints that world's output.
func (f *logsFlags) printAtItsTurn(c *base.Globals, cmd *cobra.Command, cluster *client.Cluster, part *lookup.Absent) (err error) {
	fmt.Fprintln(cmd.ErrOrStderr(), "muster:", part)
	if !f.follow {
		return c.Printer(cmd).Message(&musterv1.LogsResponse{}, func(*render.Buffer) {})
	}
	req := &musterv1.FindJobRequest{Name: f.request.World, Generation: part.Found.Job.GetGeneration()}
	ctx := cmd.Context()
	for part.Found.Part.GetGeneration() == 0 {
		if !part.Waits() {
			return part
		}
		select {
		case <-ctx.Done():
		case <-time.After(logsPause):
		}
		part.Found, err = cluster.FindJob(ctx, req)
		if ctx.Err() != nil {
			return nil
		} else if err != nil {
			return err
		}
	}
	f.answered = true
	f.request.Generation = part.Found.Part.Generation
	f.request.LastLines = nil // all its output is new
	return f.printRemote(c, cmd, cluster)
}

// jobLogs prints the output of the worlds of a job.
//
// Without follow, it lists the worlds once and prints one after the other. With follow, it works in
// rounds, each of which lists the new worlds and prints one page of every unfinished world. The
// rounds end when the job has ended and all its output is printed.
//
// A task or replica that was run again has several worlds. The first listing takes only the latest
// of them, unless fromStart is set.
type jobLogs struct {
	c          *base.Globals
	cmd        *cobra.Command
	cluster    *client.Cluster
	name       string
	generation uint64
	template   *musterv1.LogsRequest // of the request for each world
	follow     bool
	fromStart  bool // The job is new and followed from its start. A sole rank then gets no tags.

	job    *musterv1.JobView
	listed bool            // the worlds have been listed before
	seen   map[string]bool // the worlds whose output is printed, or will be
	newest uint64          // the greatest generation listed so far
	worlds []*worldLogs    // the worlds that may have more output
	text   logsText
}

// worldLogs is the position in the output of one world.
type worldLogs struct {
	request      *musterv1.LogsRequest
	printedNotes map[string]bool
	hasPrinted   bool
	done         bool
}

func (l *jobLogs) print() error {
	l.cmd.SetOut(terminal.Guarded(l.cmd.OutOrStdout(), l.cmd.OutOrStdout())) // It drops dangerous control sequences.
	defer func() { _ = l.c.Printer(l.cmd).Text(l.text.endLine) }()
	l.seen = map[string]bool{}
	if !l.follow {
		return l.printOnce()
	}
	for pause := firstLogsPause; ; pause = min(pause+pause/4, logsPause) {
		began := time.Now()
		more, err := l.round()
		switch {
		case l.cmd.Context().Err() != nil:
			return nil
		case err != nil:
			return err
		case render.JobHasEnded(l.job) && len(l.worlds) == 0:
			return l.printForgotten()
		case more:
			continue
		}
		select {
		case <-l.cmd.Context().Done():
		case <-time.After(max(pause, min(time.Since(began), time.Second))): // A slow round lengthens the pause.
		}
	}
}

// printOnce prints the output that there is now, world by world.
func (l *jobLogs) printOnce() error {
	if err := l.findWorlds(); err != nil {
		return err
	}
	if err := l.printForgotten(); err != nil {
		return err
	}
	seen := len(l.seen)
	for _, w := range l.worlds {
		for !w.done {
			if _, err := l.printBatch([]*worldLogs{w}); err != nil {
				return err
			}
		}
	}
	if len(l.seen) < seen { // the cluster has dropped some meanwhile
		return l.printForgotten()
	}
	return nil
}

// round prints one page of each world, so that a world that writes much delays no other.
func (l *jobLogs) round() (more bool, err error) {
	isFirst := !l.listed
	if err := l.findWorlds(); err != nil {
		return false, err
	}
	if isFirst && !l.fromStart {
		if err := l.printForgotten(); err != nil {
			return false, err
		}
	}
	for batch := range slices.Chunk(l.worlds, followedAtOnce) {
		hasMore, err := l.printBatch(batch)
		if err != nil {
			return false, err
		}
		more = more || hasMore
	}
	l.worlds = slices.DeleteFunc(l.worlds, func(w *worldLogs) bool { return w.done })
	return more, nil
}

// callContext returns the context for one request. With follow it has no timeout, to last through
// outages.
func (l *jobLogs) callContext() (context.Context, context.CancelFunc) {
	if l.follow {
		return context.WithCancel(l.cmd.Context())
	}
	return context.WithTimeout(l.cmd.Context(), l.c.Timeout)
}

// findWorlds adds the worlds that were created since its last call. It reads the job before the
// worlds, so that the list is complete if the job has ended.
func (l *jobLogs) findWorlds() error {
	ctx, cancel := l.callContext()
	defer cancel()
	answer, err := l.cluster.Jobs(ctx, &musterv1.JobsRequest{Job: l.name, Generation: l.generation})
	if err != nil {
		return err
	}
	if len(answer.GetJobs()) == 0 {
		return fmt.Errorf("job %s is gone: it was deleted or replaced, or a state without it was restored", l.name)
	}
	l.job = answer.Jobs[0]
	found, err := l.newWorlds(ctx)
	if err != nil {
		return err
	}
	role := func(w *musterv1.WorldView) int {
		return slices.IndexFunc(l.job.GetRoles(), func(r *musterv1.RoleView) bool { return r.GetName() == w.GetReplica().GetRole() })
	}
	slices.Reverse(found) // The stable sort then puts the latest world of each replica last.
	slices.SortStableFunc(found, func(a, b *musterv1.WorldView) int {
		return cmp.Or(role(a)-role(b), cmp.Compare(a.GetReplica().GetNumber(), b.GetReplica().GetNumber()))
	})
	for i, w := range found {
		l.newest = max(l.newest, w.GetGeneration())
		l.seen[w.GetWorld()] = true
		superseded := i+1 < len(found) && found[i+1].GetWorld() == w.GetWorld()
		if l.listed || l.fromStart || !superseded {
			l.add(w)
		}
	}
	l.listed = true
	return nil
}

// newWorlds returns the worlds of the job that have not been listed yet, the newest first.
func (l *jobLogs) newWorlds(ctx context.Context) (found []*musterv1.WorldView, err error) {
	req := &musterv1.ViewRequest{
		Job: l.name, IncludeEnded: true, OmitProcs: true, Order: musterv1.ViewRequest_ORDER_NEWEST, PageSize: firstWorldsPage,
	}
	for {
		page, err := l.cluster.View(ctx, req)
		if err != nil {
			return nil, err
		}
		for _, w := range page.GetWorlds() {
			if w.GetGeneration() <= l.newest || w.GetReplica().GetGeneration() < l.generation {
				return found, nil
			}
			if w.GetReplica().GetGeneration() == l.generation {
				found = append(found, w)
			}
		}
		req.PageToken = page.GetNextPageToken()
		req.PageSize = laterWorldsPage
		if req.PageToken == "" {
			return found, nil
		}
	}
}

func (l *jobLogs) add(world *musterv1.WorldView) {
	req := proto.CloneOf(l.template)
	req.World, req.Generation = world.GetWorld(), world.GetGeneration()
	if l.listed {
		req.LastLines = nil // all its output is new
	}
	switch ranks := fsm.MaxSize(world.GetSpec()); {
	case req.Rank == nil && l.follow && ranks > maxFollowedRanks:
		fmt.Fprintf(l.cmd.ErrOrStderr(), "muster: showing only rank 0 of %s; 'muster logs %[1]s/RANK' shows another one\n", req.World)
		req.Rank = new(uint32(0))
	// A request for one rank prints lines without tags.
	case l.fromStart && ranks == 1 && lookup.HasOneWorld(l.job):
		req.Rank = new(uint32(0))
	}
	l.worlds = append(l.worlds, &worldLogs{request: req, printedNotes: map[string]bool{}})
}

// printBatch prints the next page of some worlds, and reports whether more output is there.
func (l *jobLogs) printBatch(batch []*worldLogs) (more bool, err error) {
	ctx, cancel := l.callContext()
	defer cancel()
	pages := make([]*musterv1.LogsResponse, len(batch))
	errs := make([]error, len(batch))
	var reads sync.WaitGroup
	for i, w := range batch {
		reads.Go(func() { pages[i], errs[i] = l.cluster.Logs(ctx, w.request) })
	}
	reads.Wait()
	for i, w := range batch {
		if client.RefusalOf(errs[i]).GetField() == "generation" {
			pages[i] = &musterv1.LogsResponse{Ended: true}
			if !w.hasPrinted {
				delete(l.seen, w.request.World) // printForgotten reads it
			} else {
				pages[i].Notes = []string{"its record was dropped while its output was read; run the command again for all of it"}
			}
		} else if errs[i] != nil {
			return false, errs[i]
		}
		w.request.Cursor = pages[i].GetCursor()
		isLastPage := !l.follow && !pages[i].GetMore()
		w.done = pages[i].GetEnded() || isLastPage
		more = more || pages[i].GetMore()
		if err := l.printPage(w, pages[i]); err != nil {
			return false, err
		}
	}
	return more, nil
}

func (l *jobLogs) printPage(w *worldLogs, page *musterv1.LogsResponse) error {
	world := w.request.World
	for _, note := range page.GetNotes() {
		if !w.printedNotes[note] {
			w.printedNotes[note] = true
			fmt.Fprintf(l.cmd.ErrOrStderr(), "muster: %s: %s\n", world, render.OneLine(note))
		}
	}
	if len(page.GetChunks()) == 0 {
		return nil
	}
	w.hasPrinted = true
	l.text.request = w.request
	l.text.part = ""
	if !lookup.HasOneWorld(l.job) {
		l.text.request = l.template // The template names no rank, so every line gets a tag.
		l.text.part = strings.TrimPrefix(world, l.name+"-")
	}
	named := struct {
		World string     `json:"world"`
		Page  render.API `json:"page"`
	}{world, render.API{Message: page}}
	return l.c.Printer(l.cmd).Value(named, func(t *render.Buffer) { l.text.write(t, page) })
}

// FollowJob prints the output of a new job until it has ended.
func FollowJob(c *base.Globals, cmd *cobra.Command, cluster *client.Cluster, name string, generation uint64) error {
	logs := &jobLogs{
		c: c, cmd: cmd, cluster: cluster, follow: true, fromStart: true,
		name: name, generation: generation, template: &musterv1.LogsRequest{},
	}
	return logs.print()
}
