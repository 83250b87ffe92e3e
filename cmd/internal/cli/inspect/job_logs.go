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

// printWorldOrJob prints the output of a world, or of the job that has its name.
func (f *logsFlags) printWorldOrJob(c *base.Globals, cmd *cobra.Command, cluster *client.Cluster) error {
	q := f.request
	if part := f.waitingPart(c, cmd, cluster); part != nil {
		return f.printAtItsTurn(c, cmd, cluster, part)
	}
	err := f.printRemote(c, cmd, cluster)
	ctx, cancel := context.WithTimeout(cmd.Context(), c.Timeout)
	defer cancel()
	found := lookup.JobInstead(ctx, cluster, err, &musterv1.JobsRequest{Job: q.World, Generation: q.Generation})
	if found == nil {
		err = lookup.OrAbsent(ctx, cluster, err, q.World, q.Generation, func() error {
			if q.Cursor != nil { // The world was found, and has gone since.
				return err
			}
			return f.printRemote(c, cmd, cluster)
		})
		if absent, ok := errors.AsType[*lookup.Absent](err); ok && absent.Waits() {
			return f.printAtItsTurn(c, cmd, cluster, absent)
		}
		return err
	}
	job := found.Jobs[0]
	selectsRun := q.Rank != nil || q.Attempt != 0 || q.AtUnixMs != 0
	switch {
	case selectsRun && !lookup.HasOneWorld(job):
		return lookup.SeveralWorlds(job)
	case q.AroundFailure && job.GetFailedWorld() == "":
		return fmt.Errorf("no failure of a task or replica of job %s is known: see 'muster explain %[1]s'", job.GetJob())
	case q.AroundFailure:
		q.World, q.Generation = job.GetFailedWorld(), 0
		fmt.Fprintln(cmd.ErrOrStderr(), "muster: the first cause is in", render.OneLine(q.World))
		return f.printRemote(c, cmd, cluster)
	}
	logs := &jobLogs{c: c, cmd: cmd, cluster: cluster, follow: f.follow, name: job.GetJob(), generation: job.GetGeneration(), template: q}
	return logs.print()
}

// waitingPart returns the task that a reader follows, if that waits for its turn. After a retry,
// its latest world still has the old failure.
func (f *logsFlags) waitingPart(c *base.Globals, cmd *cobra.Command, cluster *client.Cluster) *lookup.Absent {
	q := f.request
	mayBePart := lookup.IsNumber(q.World[strings.LastIndex(q.World, "-")+1:])
	if !f.follow || q.Generation != 0 || !mayBePart {
		return nil
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), c.Timeout)
	defer cancel()
	found, _ := cluster.FindJob(ctx, &musterv1.FindJobRequest{Name: q.World}) // older servers lack it
	part := &lookup.Absent{Found: found}
	isPartWithoutWorld := found.GetPart() != nil && found.Part.Generation == 0
	if isPartWithoutWorld && part.Waits() {
		return part
	}
	return nil
}

// printAtItsTurn reports that a task or replica has no output yet. A reader that follows waits.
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
// of them, unless attends is set.
type jobLogs struct {
	c          *base.Globals
	cmd        *cobra.Command
	cluster    *client.Cluster
	name       string
	generation uint64
	template   *musterv1.LogsRequest // of the request for each world
	follow     bool
	attends    bool // The reader follows a new job from its start. A job's only rank then gets no tags.

	job    *musterv1.JobView
	listed bool         // the worlds have been listed before
	seen   int          // the number of those worlds
	newest uint64       // the greatest generation among them
	worlds []*worldLogs // those that may have more output
	text   logsText
}

// worldLogs is the position in the output of one world.
type worldLogs struct {
	request *musterv1.LogsRequest
	noted   map[string]bool
	done    bool
}

func (l *jobLogs) print() error {
	l.cmd.SetOut(terminal.Guarded(l.cmd.OutOrStdout(), l.cmd.OutOrStdout()))
	defer func() { _ = l.c.Printer(l.cmd).Text(l.text.endLine) }()
	defer l.noteForgotten()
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
			return nil
		case more:
			continue
		}
		select {
		case <-l.cmd.Context().Done():
		case <-time.After(max(pause, min(time.Since(began), time.Second))): // many worlds are read less often
		}
	}
}

// noteForgotten warns if worlds have run whose records were dropped before they were listed.
func (l *jobLogs) noteForgotten() {
	missed := -l.seen
	for _, role := range l.job.GetRoles() {
		missed += int(role.GetCompleted() + role.GetFailed())
	}
	if l.listed && missed > 0 && l.cmd.Context().Err() == nil {
		fmt.Fprintf(l.cmd.ErrOrStderr(), "muster: the output of %d tasks or replicas is missing: see the settings ended-worlds and retention\n", missed)
	}
}

// printOnce prints the output that there is now, world by world.
func (l *jobLogs) printOnce() error {
	if err := l.findWorlds(); err != nil {
		return err
	}
	for _, w := range l.worlds {
		for !w.done {
			if _, err := l.printBatch([]*worldLogs{w}); err != nil {
				return err
			}
		}
	}
	return nil
}

// round prints one page of each world, so that a world that writes much delays no other.
func (l *jobLogs) round() (more bool, err error) {
	if err := l.findWorlds(); err != nil {
		return false, err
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

// callContext limits one call. A reader that follows waits through outages.
func (l *jobLogs) callContext() (context.Context, context.CancelFunc) {
	if l.follow {
		return context.WithCancel(l.cmd.Context())
	}
	return context.WithTimeout(l.cmd.Context(), l.c.Timeout)
}

// findWorlds adds the worlds that were created since its last call. It reads the job first: if that
// has ended, no world can follow.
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
		superseded := i+1 < len(found) && found[i+1].GetWorld() == w.GetWorld()
		if l.listed || l.attends || !superseded {
			l.add(w)
		}
	}
	l.listed = true
	l.seen += len(found)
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
	q := proto.CloneOf(l.template)
	q.World, q.Generation = world.GetWorld(), world.GetGeneration()
	if l.listed {
		q.LastLines = nil // all its output is new
	}
	switch ranks := fsm.MaxSize(world.GetSpec()); {
	case q.Rank == nil && l.follow && ranks > maxFollowedRanks:
		fmt.Fprintf(l.cmd.ErrOrStderr(), "muster: showing only rank 0 of %s; 'muster logs %[1]s/RANK' shows another one\n", q.World)
		q.Rank = new(uint32(0))
	case l.attends && ranks == 1 && lookup.HasOneWorld(l.job):
		q.Rank = new(uint32(0))
	}
	l.worlds = append(l.worlds, &worldLogs{request: q, noted: map[string]bool{}})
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
			pages[i] = &musterv1.LogsResponse{Ended: true, Notes: []string{"its record was dropped before its output was read"}}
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
		if !w.noted[note] {
			w.noted[note] = true
			fmt.Fprintf(l.cmd.ErrOrStderr(), "muster: %s: %s\n", world, render.OneLine(note))
		}
	}
	if len(page.GetChunks()) == 0 {
		return nil
	}
	l.text.request = w.request
	l.text.part = ""
	if !lookup.HasOneWorld(l.job) {
		l.text.request = l.template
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
		c: c, cmd: cmd, cluster: cluster, follow: true, attends: true,
		name: name, generation: generation, template: &musterv1.LogsRequest{},
	}
	return logs.print()
}
