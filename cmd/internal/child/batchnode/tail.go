package batchnode

import (
	"bytes"
	"regexp"
	"sync"
	"unicode"
)

const (
	// maxTail is how much of a task's output is kept for the cause of a job, in bytes.
	// It has room for the report of torchrun, which lists each failed worker.
	maxTail = 16 << 10
	// maxLastLines is how much of that becomes the last lines of the job, in bytes.
	maxLastLines = 3 << 10
)

// tail keeps the end of a task's output.
type tail struct {
	mu          sync.Mutex
	text        []byte
	isTruncated bool
}

func (t *tail) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.isTruncated = t.isTruncated || len(t.text)+len(p) > maxTail
	t.text = append(t.text, lastBytes(p, maxTail)...)
	kept := copy(t.text, lastBytes(t.text, maxTail))
	t.text = t.text[:kept]
	return len(p), nil
}

func lastBytes(text []byte, most int) []byte { return text[max(len(text)-most, 0):] }

// torchrunReport matches the start of torchrun's report on a failed worker. It does not match a
// negative exit code: a worker that died of a signal prints no exception, so the report is useful.
const torchrunReport = `(?m)(^.*elastic/multiprocessing/api\.py:\d+\] Sending process.*\n)*` +
	`^.*elastic/multiprocessing/api\.py:\d+\] failed \(exitcode: \d`

// withoutTorchrunReport cuts off a final report of torchrun, which ends with a row of "=". The
// output then ends with the worker's own exception.
func withoutTorchrunReport(text []byte) []byte {
	reports := regexp.MustCompile(torchrunReport).FindAllIndex(text, -1)
	if len(reports) == 0 || !bytes.HasSuffix(text, []byte("=====\n")) {
		return text
	}
	return text[:reports[len(reports)-1][0]]
}

// lines returns the last lines, without trailing lines that have no letter or digit.
func (t *tail) lines() []byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	text := withoutTorchrunReport(t.text)
	lastWord := bytes.LastIndexFunc(text, func(r rune) bool { return unicode.IsLetter(r) || unicode.IsDigit(r) })
	if lastWord < 0 {
		return nil
	}
	if end := bytes.IndexByte(text[lastWord:], '\n'); end >= 0 {
		text = text[:lastWord+end]
	}
	if t.isTruncated || len(text) > maxLastLines {
		text = lastBytes(text, maxLastLines)
		text = text[bytes.IndexByte(text, '\n')+1:] // the first line may be incomplete
	}
	return append(bytes.Clone(text), '\n')
}
