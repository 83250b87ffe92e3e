//go:build !linux

package terminal

import (
	"os"
	"time"
)

func growPipe(*os.File) {}

func sleepBriefly(d time.Duration) { time.Sleep(d) }
