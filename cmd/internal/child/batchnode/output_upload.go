package batchnode

import (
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

// uploadVariable names the host's copy of the upload.
const uploadVariable = "MUSTER_UPLOAD_DIR"

// landing is the counterpart of a working directory in the copy: the directory Below in SubmitDir.
// It is zero for any other working directory.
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

// concerns reports whether a file of that name should land in SubmitDir.
func (l landing) concerns(name string) bool { return l.SubmitDir != "" && !filepath.IsAbs(name) }

// open is openOutput for a name in the working directory dir.
func (l landing) open(dir, name string, appends bool, umask uint32, report func(error)) (*outputFile, error) {
	inCopy, copyErr := openOutput(pathIn(dir, name), appends, umask, report)
	if !l.concerns(name) || unix.Access(l.SubmitDir, unix.X_OK) != nil {
		return inCopy, copyErr
	}
	path := filepath.Join(l.SubmitDir, l.Below, name)
	if copyErr == nil { // the script may have created the file's directory, but only in the copy
		_ = os.MkdirAll(filepath.Dir(path), os.FileMode(0o777&^umask))
	}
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
