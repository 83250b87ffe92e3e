package submit

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	"muster/cmd/internal/terminal"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/archive"
	"muster/transport/client"
)

// A ProgressSplitter is a standard error that takes only warnings, and has another stream for the
// progress of an upload.
type ProgressSplitter interface{ Progress() io.Writer }

// uploadDirectory stores a frozen copy of a directory in the cluster, unless the copy is there.
// ctx should have no deadline: --timeout limits each query, and a transfer goes on while it
// makes progress.
func uploadDirectory(
	ctx context.Context, cmd *cobra.Command, cluster *client.Cluster, dir string, program *musterv1.Exec,
) (*musterv1.Upload, error) {
	find := func(hash []byte) (*musterv1.FindArchiveResponse, error) {
		timeout, _ := time.ParseDuration(cmd.Flag("timeout").Value.String()) // the flag has checked it
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		return cluster.FindArchive(ctx, &musterv1.FindArchiveRequest{Hash: hash})
	}
	found, err := find(nil) // only to learn the cluster's limit on the size
	if err != nil {
		return nil, err
	}
	listing, err := archive.Scan(ctx, dir, found.GetMaxUnpackedBytes())
	if err != nil {
		return nil, fmt.Errorf("--upload %s: %w", dir, err)
	}
	stderr := cmd.ErrOrStderr()
	progress := stderr
	if splitter, splits := stderr.(ProgressSplitter); splits {
		progress = splitter.Progress()
	}
	warnOfOmittedFiles(stderr, listing, program)
	packed, a, err := packListing(ctx, listing, progress)
	if err != nil {
		return nil, fmt.Errorf("--upload %s: %w", dir, err)
	}
	defer packed.Close()
	for _, note := range listing.Notes {
		fmt.Fprintf(stderr, "muster: --upload %s: %s\n", dir, note)
	}
	found, err = find(a.GetHash())
	if err != nil {
		return nil, err
	}
	content := render.Plural(uint32(listing.Files), "file") + ", " + archive.SizeText(a.GetUnpackedBytes())
	if found.GetStored() {
		fmt.Fprintf(progress, "The cluster has %s already (%s).\n", dir, content)
		return &musterv1.Upload{Hash: a.GetHash()}, nil
	}
	bar := newUploadBar(progress, "Uploading", a.GetBytes())
	err = cluster.UploadArchive(ctx, a, packed, bar.show)
	bar.erase()
	if err != nil {
		return nil, err
	}
	fmt.Fprintf(progress, "Uploaded %s (%s).\n", dir, content)
	return &musterv1.Upload{Hash: a.GetHash()}, nil
}

// warnOfOmittedFiles warns if a program starts in the upload, and names a file that is not in it.
func warnOfOmittedFiles(stderr io.Writer, listing *archive.Listing, program *musterv1.Exec) {
	startsInCopy := program.GetWorkingDirectory() == ""
	for _, word := range append([]string{program.GetProgram()}, program.GetArgs()...) {
		if startsInCopy && word != program.GetScript() && listing.Omits(word) {
			parse.Warn(stderr, fmt.Sprintf("the command refers to %.200q, which --upload excludes; "+
				"to include it, add a ! pattern to .musterignore", word))
		}
	}
}

// packListing writes an archive into a file without a name, which even a kill does not leave
// behind.
func packListing(ctx context.Context, listing *archive.Listing, stderr io.Writer) (*os.File, *musterv1.Archive, error) {
	const advice = "set TMPDIR to another temporary directory"
	file, err := os.CreateTemp("", "muster-upload-")
	if err != nil {
		return nil, nil, fmt.Errorf("%w; %s", err, advice)
	}
	_ = os.Remove(file.Name())
	bar := newUploadBar(stderr, "Packing", listing.Bytes)
	defer bar.erase()
	a, err := listing.Pack(ctx, file, bar.show)
	if failed, ok := errors.AsType[*fs.PathError](err); ok && failed.Path == file.Name() {
		err = fmt.Errorf("%w; %s", err, advice)
	}
	if err != nil {
		_ = file.Close()
		return nil, nil, err
	}
	return file, a, nil
}

// lineInterval is the time between two lines of progress where no bar can be drawn.
const lineInterval = 10 * time.Second

// uploadBar shows how far a step has come. A quick step shows nothing.
type uploadBar struct {
	out        io.Writer
	isTerminal bool
	step       string
	total      uint64
	last       time.Time
	drawn      bool
}

func newUploadBar(out io.Writer, step string, total uint64) *uploadBar {
	return &uploadBar{out: out, isTerminal: terminal.IsTerminal(out), step: step, total: max(total, 1), last: time.Now()}
}

func (b *uploadBar) show(done int64) {
	since := time.Since(b.last)
	isTooSoonForLine := !b.isTerminal && since < lineInterval
	if since < base.BarInterval || isTooSoonForLine {
		return
	}
	b.last = time.Now()
	b.drawn = b.isTerminal
	amount := archive.SizeText(uint64(done)) + " of " + archive.SizeText(b.total)
	if !b.isTerminal {
		fmt.Fprintf(b.out, "%s: %s\n", b.step, amount)
		return
	}
	fmt.Fprintf(b.out, "\r%s %s %s\x1b[K", b.step, base.Bar(uint64(done), b.total), amount)
}

func (b *uploadBar) erase() {
	if b.drawn {
		fmt.Fprint(b.out, "\r\x1b[K") // clears the terminal's line
	}
}
