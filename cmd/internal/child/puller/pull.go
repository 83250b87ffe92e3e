package puller

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
	"unicode"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/image"
)

const (
	childName = "muster-pull"
	// exitTimeout bounds the wait for a killed child, which a dead file system can hold for ever.
	exitTimeout    = 5 * time.Second
	maxReportBytes = 8 << 20
	maxErrorBytes  = 800
)

var (
	// ErrUnavailable marks the errors that are worth another try.
	ErrUnavailable = image.ErrUnavailable
	// ErrDenied marks a registry's HTTP statuses 401 and 403.
	ErrDenied = image.ErrDenied
)

// Request describes a pull. Its functions may be nil, and run on the goroutine that calls Pull.
type Request struct {
	Image       *musterv1.Image
	Credentials []byte
	// User owns the result; nil means the agent's user.
	User *syscall.Credential
	// Dir becomes the root of the image. It is empty and belongs to User. Only the agent may be able
	// to enter its parent.
	Dir string
	// BlobDir keeps the owner's downloads: see blobs.go. Any user may write to it, and only the agent
	// can enter its parent. Empty means that nothing is kept.
	BlobDir string
	// Retry learns that a request to the registry is repeated after a pause. Pull returns its error.
	// If it is nil, no request is repeated.
	Retry func(cause error, pause time.Duration) error
	// Progress is called at least once a second while any work advances, and never otherwise.
	Progress func(done, total uint64)
	// Reserve is asked for disk space, as running totals, before it is used. Pull returns its error.
	// It is asked for the same totals again when BlobDir has a new file.
	Reserve func(bytes, files uint64) error
}

// Result describes an unpacked image.
type Result struct {
	Env, Entrypoint, Cmd []string
	WorkingDir           string
	// Bytes and Files measure the finished tree. Bytes counts whole blocks.
	Bytes, Files uint64
}

// order is the first JSON value on the child's standard input. Each later one grants a reservation.
type order struct {
	Name, Digest string
	Credentials  []byte
	User         *syscall.Credential
	Dir, BlobDir string
	Retries      bool
}

// report is a JSON value on the child's standard output. Exactly one field is set.
type report struct {
	Progress *progress
	Reserve  *amount
	Retry    *retry
	Result   *Result
	Failure  *failure
}

type progress struct{ Done, Total uint64 }

type amount struct{ Bytes, Files uint64 }

type retry struct {
	Cause failure
	Pause time.Duration
}

type failure struct {
	Text                    string
	IsUnavailable, IsDenied bool
}

func (f *failure) Error() string { return printable(f.Text) }

func (f *failure) Is(target error) bool {
	return (target == ErrUnavailable && f.IsUnavailable) || (target == ErrDenied && f.IsDenied)
}

// Pull tries once to unpack an image. Its errors have a cause and a remedy, but not the image's
// name. After an error, the caller removes the directory.
func Pull(ctx context.Context, r Request) (Result, error) {
	if r.Progress == nil {
		r.Progress = func(_, _ uint64) {}
	}
	if r.Reserve == nil {
		r.Reserve = func(_, _ uint64) error { return nil }
	}
	p := &pull{Request: r}
	result, err := p.runChild(ctx)
	if r.BlobDir != "" {
		_ = os.Remove(filepath.Join(r.BlobDir, partialName(r.Dir))) // else it is evicted like any blob
	}
	if err == nil && isRoot(r.User) {
		err = p.takeOver(ctx)
	}
	if err != nil {
		return Result{}, cmp.Or(context.Cause(ctx), err)
	}
	return *result, nil
}

type pull struct {
	Request
	latest progress
}

func (p *pull) runChild(ctx context.Context) (*Result, error) {
	var stderr lastWords
	child := &exec.Cmd{
		Path:        "/proc/self/exe",
		Args:        []string{childName},
		Env:         slices.DeleteFunc(os.Environ(), isHiddenFromChild),
		Stderr:      &stderr,
		SysProcAttr: &syscall.SysProcAttr{Setpgid: true},
	}
	orders, err := child.StdinPipe()
	if err != nil {
		return nil, err
	}
	defer orders.Close()
	reports, err := child.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := child.Start(); err != nil {
		return nil, fmt.Errorf("cannot start %s: %w; check the host's memory and process limit", childName, err)
	}
	stop := context.AfterFunc(ctx, func() {
		orders.Close()
		reports.Close()
	})
	defer stop()
	result, err := p.serve(orders, reports)

	_ = syscall.Kill(-child.Process.Pid, syscall.SIGKILL) // the group includes unsquashfs
	exited := make(chan string, 1)
	go func() {
		status := child.Wait()
		exited <- fmt.Sprint(status, " ", stderr.String())
	}()
	status := "it hangs"
	select {
	case status = <-exited:
	case <-time.After(exitTimeout):
	}
	if result == nil && err == nil {
		err = fmt.Errorf("%s ended early: %s; check the host's memory, and submit again", childName, printable(status))
	}
	return result, err
}

// serve answers the child until its last report. It returns two nils if the child ends before that.
func (p *pull) serve(orders io.Writer, reports io.Reader) (*Result, error) {
	bounded := &io.LimitedReader{R: reports}
	in, out := json.NewDecoder(bounded), json.NewEncoder(orders)
	// If a write fails, the next read fails too.
	_ = out.Encode(order{
		Name: p.Image.GetName(), Digest: p.Image.GetDigest(), Credentials: p.Credentials, User: p.User, Dir: p.Dir,
		BlobDir: p.BlobDir, Retries: p.Retry != nil,
	})
	for {
		bounded.N = maxReportBytes
		var r report
		if err := in.Decode(&r); err != nil {
			return nil, nil
		}
		switch {
		case r.Progress != nil:
			p.latest = *r.Progress
			p.Progress(p.latest.Done, p.latest.Total)
		case r.Reserve != nil:
			if err := p.Reserve(r.Reserve.Bytes, r.Reserve.Files); err != nil {
				return nil, err
			}
			_ = out.Encode(struct{}{}) // grants the reservation
		case r.Retry != nil && p.Retry != nil:
			if err := p.Retry(&r.Retry.Cause, r.Retry.Pause); err != nil {
				return nil, err
			}
		case r.Failure != nil:
			return nil, r.Failure
		default:
			return r.Result, nil
		}
	}
}

// takeOver makes root the owner of the tree, which the child has written as the user nobody.
func (p *pull) takeOver(ctx context.Context) error {
	gid := os.Getegid()
	if p.User != nil {
		gid = int(p.User.Gid)
	}
	reported := time.Now()
	return walk(p.Dir, func(name string, _ fs.FileInfo) error {
		if time.Since(reported) >= progressInterval {
			p.Progress(p.latest.Done, p.latest.Total)
			reported = time.Now()
		}
		return cmp.Or(ctx.Err(), os.Lchown(name, 0, gid))
	})
}

func isHiddenFromChild(variable string) bool {
	name, _, _ := strings.Cut(variable, "=")
	passed := []string{"PATH", "SSL_CERT_FILE", "SSL_CERT_DIR", "HTTPS_PROXY", "HTTP_PROXY", "NO_PROXY"}
	return !slices.Contains(passed, strings.ToUpper(name))
}

// lastWords keeps the end of a process's error output.
type lastWords struct{ text []byte }

func (w *lastWords) Write(p []byte) (int, error) {
	w.text = append(w.text, p...)
	w.text = w.text[max(len(w.text)-maxErrorBytes/2, 0):]
	return len(p), nil
}

func (w *lastWords) String() string { return printable(string(w.text)) }

// printable turns untrusted text into one short line. It cuts the middle, to keep the final remedy.
func printable(text string) string {
	if len(text) > maxErrorBytes {
		text = text[:maxErrorBytes/2] + "…" + text[len(text)-maxErrorBytes/2:]
	}
	isUnprintable := func(r rune) bool { return !unicode.IsPrint(r) || r == unicode.ReplacementChar }
	return strings.TrimSpace(strings.Join(strings.FieldsFunc(text, isUnprintable), " "))
}
