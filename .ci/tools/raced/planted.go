// Planted has a data race, and then kills itself.
package main

import (
	"runtime"
	"syscall"
)

var shared int

func main() {
	runtime.GOMAXPROCS(1) // the detector can miss two writes at the same instant
	done := make(chan struct{})
	go func() {
		shared++
		close(done)
	}()
	shared++
	<-done
	_ = syscall.Kill(syscall.Getpid(), syscall.SIGKILL)
}
