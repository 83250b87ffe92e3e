package output

import (
	"io"
	"syscall"
	"time"
)

// Config describes where the output of a program goes.
type Config struct {
	// Log is the path of the log. It is renamed to RotatedLog when it has LogBytes; 0 = never.
	Log      string
	LogBytes int64
	// Secrets are replaced with Redacted. The longest comes first.
	Secrets []string
	// LogFile gets the same output; nil = none.
	LogFile *LogFile
	// StderrFile gets the standard error in place of LogFile, see CopyStreams; nil = none. LogFile
	// must then have no Sharing, since closing one descriptor drops all fcntl locks on that file.
	StderrFile *LogFile
	// WorkingDirectory, User and Umask are the program's, and apply to both files. A zero value means
	// that of this process.
	WorkingDirectory string
	User             *syscall.Credential
	Umask            *uint32
}

// Writer writes the output of one program. A nil Writer stands for a program without a log:
// StartLogFile and CloseLogFile accept it.
type Writer struct {
	secrets    []string
	log        *rotatingFile
	logCopy    *logCopy // nil without Config.LogFile
	stderrCopy *logCopy // nil without Config.StderrFile
}

// Open opens the log. The user's files wait for StartLogFile.
func Open(c Config) (*Writer, error) {
	log, err := openRotating(c.Log, c.LogBytes)
	if err != nil {
		return nil, err
	}
	return &Writer{
		secrets: c.Secrets, log: log,
		logCopy: newLogCopy(c.LogFile, c), stderrCopy: newLogCopy(c.StderrFile, c),
	}, nil
}

// Copy copies the program's output to the log and the LogFile, until the output ends.
func (w *Writer) Copy(program io.Reader, buffer []byte) {
	out := w.redactorFor(w.logCopy)
	defer out.Flush()
	_, _ = io.CopyBuffer(out, struct{ io.Reader }{program}, buffer) // a WriteTo would ignore the buffer
}

// redactorFor returns the writer of a stream that goes to the log, and to a file that may be nil.
func (w *Writer) redactorFor(file *logCopy) *Redactor {
	if file == nil {
		return NewRedactor(w.log, w.secrets)
	}
	return NewRedactor(io.MultiWriter(w.log, file), w.secrets)
}

// stderrPrefix begins an error of the StderrFile. The cluster relies on it to name the right file.
const stderrPrefix = "standard error: "

// StartLogFile begins to write the user's files, and passes the first error of each to report. It
// must follow the start of the program, since both change the umask of the keeper.
func (w *Writer) StartLogFile(report func(why string)) {
	if w == nil {
		return
	}
	w.logCopy.start(report)
	w.stderrCopy.start(func(why string) { report(stderrPrefix + why) })
}

// Hurry lets the last output of a program reach the log without waiting for the user's files.
func (w *Writer) Hurry() {
	w.logCopy.hurry()
	w.stderrCopy.hurry()
}

// CloseLog returns the first error of the log, and with it the output that the log lacks.
func (w *Writer) CloseLog() (*Unwritten, error) {
	err := w.log.Close()
	return w.log.unwritten, err
}

// CloseLogFile flushes and closes the user's files. It appends two notes to the file with the
// standard error: a failure that the program could not report, and why Muster has ended the
// program. Either may be empty. hangs is true if a thread may still wait for a file.
func (w *Writer) CloseLogFile(failure, whyEnded string) (hangs bool) {
	if w == nil {
		return false
	}
	ending := endingOf(whyEnded, w.secrets, time.Now())
	if w.stderrCopy == nil {
		return w.logCopy.close(failure, ending)
	}
	stdoutHangs := make(chan bool, 1)
	go func() { stdoutHangs <- w.logCopy.close("", "") }() // so two slow files delay an exit only once
	stderrHangs := w.stderrCopy.close(failure, ending)
	return <-stdoutHangs || stderrHangs
}
