package gpu

import (
	"slices"
	"strings"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// If the driver serves no new process, no GPU of the host is usable. Only a clear answer of
// nvidia-smi proves such trouble. A query that hangs or fails in another way changes nothing, and
// without nvidia-smi the driver counts as working.
//
// On a board with NVSwitch, nvidia-smi lists the GPUs before they have registered with the fabric,
// but CUDA cannot start until then. That counts as trouble of the driver, too. So do nodes in /dev
// that have not returned after a boot: see late.go.

type driverTrouble = musterv1.GPU_Driver

const (
	driverWorks       = musterv1.GPU_DRIVER_UNSPECIFIED
	driverMissing     = musterv1.GPU_DRIVER_MISSING
	driverMismatched  = musterv1.GPU_DRIVER_MISMATCHED
	driverNeedsReboot = musterv1.GPU_DRIVER_NEEDS_REBOOT
	nodesMissing      = musterv1.GPU_DRIVER_NODES_MISSING
	fabricNotReady    = musterv1.GPU_DRIVER_FABRIC_NOT_READY
)

// These are exit codes of nvidia-smi.
const smiNoDriverCode, smiNoLibraryCode, smiMismatchCode = 9, 12, 18

var (
	matchMismatch = pattern(`(?i)driver/library version mismatch`)
	matchNoDriver = pattern(`(?i)couldn.t communicate with the NVIDIA driver|couldn.t find libnvidia-ml|driver not loaded`)
)

// driverTroubleOf reads the exit code and the output of an nvidia-smi that has listed no GPU.
func driverTroubleOf(code int, out string) driverTrouble {
	switch {
	case code == smiMismatchCode, matchMismatch(out) != nil:
		return driverMismatched
	case code == smiNoDriverCode, code == smiNoLibraryCode, matchNoDriver(out) != nil:
		return driverMissing
	default:
		return driverWorks
	}
}

// troubleOf returns what an answer shows of the driver.
func (s state) troubleOf(a answer) driverTrouble {
	switch {
	case a.driver != driverWorks:
		return a.driver
	case a.lacksNodes:
		return nodesMissing
	case a.unasked: // polling is off, or nvidia-smi is missing
		return driverWorks
	case a.findsNone && !s.wasPolled(): // the driver is still starting
		return driverMissing
	case len(a.readings) == 0, a.isBasic && s.Driver == fabricNotReady:
		return s.Driver // the answer proves nothing
	case slices.ContainsFunc(a.readings, func(r reading) bool { return r.awaitsFabric }):
		return fabricNotReady
	}
	return driverWorks
}

// updateDriver stores what a poll shows of the driver, and reports whether its trouble is new. A
// host that lives for one job has no other GPUs to turn to, so it stores nothing. m.mu must be
// held.
func (m *Monitor) updateDriver(a answer) (isNew bool) {
	trouble := m.state.troubleOf(a)
	hasAnswered := a.unasked || len(a.readings) > 0
	if hasAnswered && trouble == driverWorks {
		m.driverSeen = time.Now()
	}
	if trouble == fabricNotReady {
		m.warn("CUDA cannot start, since the NVSwitch fabric is not ready; start nvidia-fabricmanager, or read its log")
	}
	if trouble == m.state.Driver || m.cfg.isTransient() {
		return false
	}
	isNew = m.state.Driver == driverWorks
	m.state.Driver = trouble
	m.changed.send()
	if trouble == driverWorks {
		m.cfg.Logger.Info("the driver of the GPUs works again")
	}
	return isNew
}

// reportNoDriver reports for each GPU that the driver has failed, and how long ago it last worked.
// The cluster then does not blame the ranks that have started since. m.mu must be held.
func (m *Monitor) reportNoDriver() {
	for _, device := range m.cfg.Devices {
		if isDeviceOfDriver(device) {
			m.send(&musterv1.GPUNews{Device: device, Kind: noDriver, WithinNs: int64(time.Since(m.driverSeen))})
		}
	}
}

// driverTrouble returns why no new process can use any GPU of the machine. A lost GPU counts only
// if the host does not offer it, since the cluster judges the offered GPUs. m.mu must be held.
func (m *Monitor) driverTrouble() driverTrouble {
	if m.state.Driver != driverWorks {
		return m.state.Driver
	}
	for _, c := range m.state.Cards {
		if c.Gone && c.Due != wasReset && !m.offers(c) {
			return driverNeedsReboot
		}
	}
	return driverWorks
}

// offers reports whether a device of the host is known to be that card. m.mu must be held.
func (m *Monitor) offers(c *card) bool {
	return slices.ContainsFunc(m.cfg.Devices, func(device string) bool { return m.cardOf(device) == c })
}

// isDeviceOfDriver reports whether CUDA accepts a name. --devices may also name other things.
func isDeviceOfDriver(device string) bool {
	return isNumber(device) || strings.HasPrefix(device, "GPU-") || strings.HasPrefix(device, "MIG-")
}

// updateSplit stores whether MIG has split a card, and warns if the host offers it as a whole. m.mu
// must be held.
func (m *Monitor) updateSplit(c *card, r reading) {
	c.Split = r.split
	if c.Split && m.offers(c) {
		m.warn("MIG has split a GPU, which counts as one device; "+
			"to offer its instances, give their UUIDs from 'nvidia-smi -L' to --devices", "gpu", c.Index)
	}
}
