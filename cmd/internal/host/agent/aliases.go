package agent

import (
	"muster/cmd/internal/host/hardware"
	"muster/cmd/internal/host/logs"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/rankenv"
	"muster/cmd/internal/host/statedir"
	"muster/cmd/internal/host/uploads"
)

// The command line still uses these types by their earlier names.
type (
	Logs = logs.Store
	User = machine.User
)

// The same holds for these functions.
var (
	Capacity        = hardware.Capacity
	CheckDevices    = hardware.CheckDevices
	CheckProcessors = hardware.CheckProcessors
	CheckUploadDir  = uploads.CheckDir
	Copy            = logs.Copy
	Devices         = hardware.Devices
	DevicesWarning  = hardware.DevicesWarning
	NoStateDir      = statedir.None
	OpenStateDir    = statedir.Open
	Overrides       = rankenv.Overrides
	ParseDevices    = hardware.ParseDevices
	ParsePorts      = machine.ParsePorts
	SelectsDevices  = hardware.SelectsDevices
)
