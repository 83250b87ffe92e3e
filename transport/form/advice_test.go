package form

import (
	"cmp"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestBatchAdvice(t *testing.T) {
	for _, row := range [][2]string{
		{"over its quota; add --preemptible to borrow", "over its quota; borrow by a script with '#MUSTER --preemptible'"},
		{
			"no; it would fit with --gpus 2 --memory 3G --procs 1 and without --on partition=p --on a=b",
			"no; it would fit with --gres=gpu:2 --mem=3G --nodes=1 and without --partition=p --constraint=a=b",
		},
		{"ended: too many processes: 9; raise --max-processes", "ended: too many processes: 9; raise '#MUSTER --max-processes'"},
		// The words of programs and people stay.
		{"rank 0 exited with code 1: add --preemptible to borrow"},
		{"rank 0 was ended by SIGKILL: no; it would fit with --procs 1"},
		{"rank 0 ended: no progress: ended: out of memory: no; raise --memory"},
		{"stopped: wrong --memory"},
	} {
		assert.Equal(t, cmp.Or(row[1], row[0]), BatchAdvice(row[0]))
	}
}
