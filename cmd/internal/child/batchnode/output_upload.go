package batchnode

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// A job with an upload runs in the host's copy of it, which is deleted with the logs. So an output
// file with a relative name also lands where the user has submitted, if the host can write there.
// The file in the copy stays as its twin, since the script may read it by that name.
//
// For example, a job from /home/ann/x runs `cd eval; srun -o a.out …`. That writes eval/a.out both
// in /home/ann/x and in the copy.
//
// With --container-image the script starts in a directory of the image, whose files vanish with the
// container. That directory then takes the part of the copy: see landingOfStep.

// uploadVariable names the host's copy of the upload.
const uploadVariable = "MUSTER_UPLOAD_DIR"

// landing is the counterpart of a working directory in the copy or in the image: the directory
// Below in SubmitDir. It is zero for any other working directory.
type landing struct{ SubmitDir, Below string }

func landingOf(dir, upload, submitDir string) landing {
	if upload == "" {
		return landing{}
	}
	upload, _ = filepath.EvalSymlinks(upload) // after an error it is empty, and Rel fails
	dir, _ = filepath.EvalSymlinks(dir)
	below, err := filepath.Rel(upload, dir)
	if err != nil || !filepath.IsLocal(below) {
		return landing{}
	}
	return landing{SubmitDir: submitDir, Below: below}
}

// startInImage returns job.StartInImage.
func (n *node) startInImage() string {
	dir, _ := os.Getwd() // after an error nothing lands
	runsInUpload := landingOf(dir, os.Getenv(uploadVariable), n.batch.SubmitDir) != landing{}
	if n.jobContainer == nil || !runsInUpload {
		return ""
	}
	return n.directoryOfScript()
}

// landingOfStep is landingOf for srun, which may run in the job's container. Output in a directory
// of the image lands beside that of the script: where the user has submitted, or else in the copy.
func (j *job) landingOfStep(dir string) landing {
	l := landingOf(dir, j.Upload, j.SubmitDir)
	if l.SubmitDir != "" || j.StartInImage == "" || !isInImage(dir) {
		return l
	}
	target := j.SubmitDir
	if isInImage(target) || unix.Access(target, unix.W_OK) != nil {
		target = j.Upload
	}
	return cmp.Or(landingOf(dir, j.StartInImage, target), landingOf(dir, "/", target))
}

// isInImage reports, inside a container, whether a directory is its own and not mounted.
func isInImage(dir string) bool {
	var root, other unix.Stat_t
	return unix.Stat("/", &root) == nil && unix.Stat(dir, &other) == nil && root.Dev == other.Dev
}

// concerns reports whether a file of that name should land in SubmitDir.
func (l landing) concerns(name string) bool { return l.SubmitDir != "" && !filepath.IsAbs(name) }

// open is openOutput for a name in the working directory dir.
func (l landing) open(dir, name string, appends bool, umask uint32, report func(error)) (*outputFile, error) {
	inCopy, copyErr := l.openInCopy(dir, name, appends, umask, report)
	if !l.concerns(name) || unix.Access(l.SubmitDir, unix.X_OK) != nil {
		return inCopy, copyErr
	}
	path := filepath.Join(l.SubmitDir, l.Below, name)
	landed, err := openOutput(path, appends, umask, report)
	if err != nil {
		return inCopy, copyErr
	}
	landed.hasLanded = true
	switch {
	case copyErr != nil:
	case isSameFile(landed.file, inCopy.file): // through a link
		inCopy.close()
	default:
		landed.twin = inCopy.file
	}
	return landed, nil
}

// openInCopy opens a name in dir. It creates no directory beside the copy, such as ../logs, since
// nothing would ever delete that.
func (l landing) openInCopy(dir, name string, appends bool, umask uint32, report func(error)) (*outputFile, error) {
	path := pathIn(dir, name)
	leavesCopy := l.concerns(name) && !filepath.IsLocal(filepath.Join(l.Below, name))
	if leavesCopy && unix.Access(filepath.Dir(path), unix.F_OK) != nil {
		return nil, fmt.Errorf("cannot create the output file %q outside of the upload: give an absolute path", name)
	}
	return openOutput(path, appends, umask, report)
}
