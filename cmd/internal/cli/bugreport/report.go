package bugreport

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"path"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// A report is one run of the command.
type report struct {
	options
	globals *base.Globals
	client  *client.Client
	began   time.Time
	// addresses are those that the client had at first. It later replaces them by advertised ones.
	addresses []string

	mu       sync.Mutex
	progress io.Writer
	files    map[string][]byte
	notes    []note
}

// A note says why some files are missing.
type note struct {
	Server string   `json:"server"` // empty for the files of the whole cluster
	Files  []string `json:"files"`
	Reason string   `json:"reason"`
}

func (r *report) name() string { return "muster-debug-" + r.began.UTC().Format("20060102T150405Z") }

// writeArchive collects from all servers at once, so that their profiles cover the same interval.
func (r *report) writeArchive(ctx context.Context, w io.Writer) error {
	r.files = map[string][]byte{}
	r.say("Reading the cluster's status.")
	status, statusErr := r.readStatus(ctx)
	servers, err := r.findServers(ctx, status)
	if err != nil {
		return cmp.Or(statusErr, err)
	}
	r.say("Collecting from the servers; the profiles take %v.", r.duration)
	var tasks sync.WaitGroup
	if statusErr == nil {
		tasks.Go(func() { r.collectCluster(ctx, status) })
	}
	for _, s := range servers {
		tasks.Go(func() { r.collectServer(ctx, s) })
	}
	tasks.Wait()
	if len(r.files) == 0 {
		return statusErr
	}
	if statusErr != nil {
		r.miss(ctx, note{Files: []string{"status.json", "settings.json", "alarms.json", "hosts.json"}, Reason: statusErr.Error()})
	}
	r.add("index.json", asJSON(map[string]any{
		"time":           r.began.UTC(),
		"profileSeconds": r.duration.Seconds(),
		"client":         map[string]string{"version": r.globals.Version, "go": runtime.Version(), "os": runtime.GOOS, "arch": runtime.GOARCH},
		"servers":        servers,
		"missing":        r.sortedNotes(),
	}))
	return r.pack(w)
}

func (r *report) readStatus(ctx context.Context) (*musterv1.StatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, r.globals.Timeout)
	defer cancel()
	status, err := r.client.Cluster().Status(ctx, &musterv1.StatusRequest{})
	redactStatus(status)
	return status, err
}

func (r *report) collectCluster(ctx context.Context, status *musterv1.StatusResponse) {
	alarms := []render.API{}
	for _, alarm := range status.Alarms {
		alarms = append(alarms, render.API{Message: alarm})
	}
	r.add("alarms.json", asJSON(alarms))
	r.add("status.json", asJSON(render.API{Message: status}))
	r.add("settings.json", asJSON(render.API{Message: status.GetState().GetSettings()}))

	limited, cancel := context.WithTimeout(ctx, r.globals.Timeout)
	defer cancel()
	hosts, err := r.client.Cluster().Hosts(limited, &musterv1.HostsRequest{Stale: true})
	if err != nil {
		r.miss(ctx, note{Files: []string{"hosts.json"}, Reason: err.Error()})
		return
	}
	r.add("hosts.json", asJSON(render.API{Message: hosts}))
}

// collectServer fetches the timed profiles last, so that they do not measure the other requests. It
// skips them if the server is silent, so a frozen server costs one timeout.
func (r *report) collectServer(ctx context.Context, s server) {
	failures := make([]error, len(parts))
	var hasAnswered atomic.Bool
	collect := func(timed bool) {
		var tasks sync.WaitGroup
		for i, p := range parts {
			if p.isTimed != timed {
				continue
			}
			tasks.Go(func() {
				failures[i] = r.collectPart(ctx, s, p)
				if failures[i] == nil {
					hasAnswered.Store(true)
				}
			})
		}
		tasks.Wait()
	}
	collect(false)
	silence := slices.IndexFunc(failures, func(err error) bool { return errors.Is(err, errSilent) })
	if silence >= 0 && !hasAnswered.Load() {
		failures = slices.Repeat([]error{failures[silence]}, len(parts))
	} else {
		collect(true)
	}
	notes := notesOf(s, failures)
	for _, n := range notes {
		r.miss(ctx, n)
	}
	if len(notes) == 0 {
		r.say("%s: done", s.Name)
	}
}

func (r *report) collectPart(ctx context.Context, s server, p part) error {
	data, err := r.fetch(ctx, s, p)
	if err == nil {
		r.add(path.Join("servers", url.PathEscape(s.Name), p.file), data)
	}
	return err
}

// notesOf returns one note for each distinct failure. failures has an element for each of parts.
func notesOf(s server, failures []error) (notes []note) {
	for i, err := range failures {
		if err == nil {
			continue
		}
		at := slices.IndexFunc(notes, func(n note) bool { return n.Reason == err.Error() })
		if at < 0 {
			at = len(notes)
			notes = append(notes, note{Server: s.Name, Reason: err.Error()})
		}
		notes[at].Files = append(notes[at].Files, parts[i].file)
	}
	return notes
}

// add is the only way into the archive, so no text escapes redaction.
func (r *report) add(name string, data []byte) {
	if path.Ext(name) != ".pprof" {
		data = redactText(data)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.files[name] = data
}

// miss prints and keeps a note, unless the user has interrupted the command.
func (r *report) miss(ctx context.Context, n note) {
	if ctx.Err() != nil {
		return
	}
	files := strings.Join(n.Files, ", ")
	if len(n.Files) == len(parts) {
		files = "all files"
	}
	r.say("%s: missing %s: %s", cmp.Or(n.Server, "cluster"), files, n.Reason)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.notes = append(r.notes, n)
}

// sortedNotes never returns nil, so that JSON has a list.
func (r *report) sortedNotes() []note {
	notes := append([]note{}, r.notes...)
	slices.SortStableFunc(notes, func(a, b note) int { return cmp.Compare(a.Server, b.Server) })
	return notes
}

func (r *report) say(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	fmt.Fprintln(r.progress, render.OneLine(fmt.Sprintf(format, args...)))
}

// asJSON returns the error as a JSON string if it cannot encode a value.
func asJSON(value any) []byte {
	data, err := json.MarshalIndent(value, "", "  ")
	if err != nil {
		return asJSON(err.Error())
	}
	return append(data, '\n')
}
