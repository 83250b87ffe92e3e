package terminal

import (
	"os"
	"os/signal"
	"syscall"

	"golang.org/x/term"

	musterv1 "muster/proto/muster/v1"
)

// Size returns the size of the first of the streams that is a terminal; nil if none is.
func Size(streams ...any) *musterv1.WindowSize {
	for _, stream := range streams {
		if file, ok := stream.(*os.File); ok {
			if columns, rows, err := term.GetSize(int(file.Fd())); err == nil {
				return &musterv1.WindowSize{Rows: uint32(rows), Columns: uint32(columns)}
			}
		}
	}
	return nil
}

// FollowSize calls resize whenever the size of the terminal among streams changes, starting from
// the size last. It ends when resize fails or stop is called.
func FollowSize(last *musterv1.WindowSize, resize func(*musterv1.WindowSize) error, streams ...any) (stop func()) {
	changed := make(chan os.Signal, 1)
	signal.Notify(changed, syscall.SIGWINCH)
	go func() {
		// The first round needs no signal, since the size may have changed before Notify.
		for more := true; more; _, more = <-changed {
			size := Size(streams...)
			isSame := size.GetRows() == last.GetRows() && size.GetColumns() == last.GetColumns()
			if size == nil || isSame {
				continue
			}
			last = size
			if err := resize(size); err != nil {
				return
			}
		}
	}()
	return func() {
		signal.Stop(changed)
		close(changed)
	}
}
