package batchnode

import (
	"io"
	"os"
	"slices"
	"syscall"

	"muster/cmd/internal/child/keeper"
)

// The values of --secret-env are masked in each file that Muster writes. A stream that the script
// redirects is the program's data, as in $(srun cat key), and stays as it is.
//
// A node masks the output of each task by itself. Later, the output of another task or a label
// could stand in the middle of a secret. The writer of a file masks again, since a node of an older
// release does not.

// secretsIn returns the texts to mask for the variables of these names.
func secretsIn(env, names []string) []string {
	all := variablesOf(env)
	var values []string
	for _, name := range names {
		values = append(values, all[name])
	}
	return keeper.SecretLines(values)
}

// pipeID returns the inode of a pipe, and 0 for any other stream.
func pipeID(stream io.Writer) uint64 {
	file, _ := stream.(*os.File)
	info, err := file.Stat()
	if err != nil || info.Mode()&os.ModeNamedPipe == 0 {
		return 0
	}
	return info.Sys().(*syscall.Stat_t).Ino
}

// endsInFileOfMuster reports whether a stream of srun leads to the output file of the step or job.
func (s *srun) endsInFileOfMuster(stream io.Writer) bool {
	_, isFileOfStep := stream.(*keeper.Redactor)
	return isFileOfStep || slices.Contains(s.job.OutputPipes, pipeID(stream))
}
