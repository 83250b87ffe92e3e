//go:build !linux

package keeper

import (
	"os"
	"syscall"
	"time"
)

// No keeper runs on other systems. This file only lets the package compile for them.

const gcPercent = 100

func dieWithParent(*syscall.SysProcAttr)       {}
func isMainThread() bool                       { return false }
func newEventFD() (int, error)                 { return 0, Supported() }
func cloneInto(*syscall.SysProcAttr, int)      {}
func newAlarm() (*os.File, error)              { return nil, Supported() }
func awaitAlarm(*os.File, time.Duration) error { return Supported() }
func forgetStartup()                           {}
func bequeath(uint64, bool) (restore func())   { return func() {} }
func bequeathTo(int, uint64)                   {}
func ownNice() (int, bool)                     { return 0, false }
func joinKeyring() (leave func(), err error)   { return nil, Supported() }

type heritage struct{}

func readHeritage() heritage { return heritage{} }
