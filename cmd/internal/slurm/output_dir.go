package slurm

import (
	"strconv"
	"strings"
)

// A job with an upload writes its output files where it was submitted. If its first host cannot
// write there, they stay in the copy of the upload, whose path only that host knows. The log of
// rank 0 then begins with a record of that path. The log lasts as long as the copy, and has the
// same readers. Other releases read the record, so its form is fixed.

const outputDirPrefix = "muster: output directory: "

// OutputDirRecord returns the line that names the directory of a job's output files.
func OutputDirRecord(dir string) string { return outputDirPrefix + strconv.Quote(dir) + "\n" }

// OutputDirIn returns the directory that the first line of a log names, or "".
func OutputDirIn(log string) string {
	line, _, _ := strings.Cut(log, "\n")
	quoted, isRecord := strings.CutPrefix(line, outputDirPrefix)
	if !isRecord {
		return ""
	}
	dir, _ := strconv.Unquote(quoted) // empty after an error
	return dir
}
