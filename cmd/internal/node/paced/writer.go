package paced

import "io"

// File is what a Writer needs of an os.File.
type File interface {
	io.Writer
	Sync() error
}

// Writer writes and syncs a file piece by piece. The disk takes one piece while the caller fills
// the next piece in memory, so the file never has more than one unsynced piece.
type Writer struct {
	file           File
	filling, spare []byte
	stored         chan error // receives the result of writing spare; nil if no write is in flight
	err            error
}

// NewWriter returns a Writer that appends to a file.
func NewWriter(file File) *Writer { return &Writer{file: file} }

// Write may return the error of an earlier piece. After an error all calls fail.
func (w *Writer) Write(b []byte) (n int, _ error) {
	for n < len(b) && w.err == nil {
		more := min(len(b)-n, PieceBytes-len(w.filling))
		w.filling = append(w.filling, b[n:n+more]...)
		n += more
		if len(w.filling) < PieceBytes {
			break // All of b has fitted.
		}
		if err := w.Wait(); err != nil {
			return n, err
		}
		w.filling, w.spare = w.spare[:0], w.filling
		w.stored = make(chan error, 1)
		go w.storeSpare()
	}
	return n, w.err
}

func (w *Writer) storeSpare() {
	_, err := w.file.Write(w.spare)
	if err == nil {
		err = w.file.Sync()
	}
	w.stored <- err
}

// Wait returns when no piece is in flight, with the first error.
func (w *Writer) Wait() error {
	if w.stored != nil {
		w.err = <-w.stored
		w.stored = nil
	}
	return w.err
}

// Flush writes the last, partial piece. The caller must then sync the file.
func (w *Writer) Flush() error {
	if w.Wait() == nil {
		_, w.err = w.file.Write(w.filling)
		w.filling = w.filling[:0]
	}
	return w.err
}
