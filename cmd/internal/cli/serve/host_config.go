package serve

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/host/agent"
	"muster/cmd/internal/host/hardware"
	"muster/cmd/internal/host/uploads"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// config returns the configuration of the agent. Its errors name the wrong flag.
func (f *hostFlags) config(servers []string, log io.Writer) (cfg agent.Config, err error) {
	if err := f.checkWorlds(); err != nil {
		return cfg, err
	}
	if f.keep < 0 {
		return cfg, parse.Usagef("--keep %v: give 0 or more", f.keep)
	}
	if err := f.checkHealth(); err != nil {
		return cfg, err
	}
	labels, err := parse.Labels("--label", f.labels)
	if err != nil {
		return cfg, err
	}
	if err := f.makeDirsAbsolute(); err != nil {
		return cfg, err
	}
	cfg, err = f.agentFlags.config("host", f.machine, servers, log)
	if err != nil {
		return cfg, err
	}
	cfg.Output, err = f.logBound.logs(f.logDir)
	if err != nil {
		return cfg, err
	}
	cfg.UploadDir, err = f.resolveUploadDir(cfg.Logger)
	if err != nil {
		return cfg, err
	}
	cfg.Images, err = f.images.engine(f.stateDir)
	if err != nil {
		return cfg, err
	}
	cfg.Confinement, err = f.limits.confinement()
	if err != nil {
		return cfg, err
	}
	cfg.LogBytes = f.logBytes
	cfg.Keep, cfg.KeepFollowsJob = f.keep, !f.keepIsGiven
	cfg.NeverPauses = f.orphan == "continue"
	cfg.AllowExec = !f.noExec
	cfg.Check, cfg.CheckEvery = f.check, f.checkEvery
	cfg.TakeOver = f.takeOver
	cfg.Stay = f.stay
	cfg.Offer = f.offer()
	cfg.AskedDevices = f.askedDevices()
	if cfg.Offer.Slots > maxSlots {
		return cfg, parse.Usagef("--slots %d: give at most %d", cfg.Offer.Slots, maxSlots)
	}
	if err := f.checkDevices(cfg.Offer.Devices, cfg.Logger); err != nil {
		return cfg, err
	}
	cfg.Allowance = fsm.Allowance(hardware.WithCapacity(cfg.Offer)) // extra slots for ranks without GPUs
	f.warnOfExcess(cfg.Offer, cfg.Logger)
	cfg.Labels = make(map[string]string, len(labels))
	for _, l := range labels {
		cfg.Labels[l.Key] = l.Value
	}
	cfg.OrphanTimeout, err = f.parseOrphan()
	return cfg, err
}

// isReserved reports whether the host serves only the worlds of --world, and not the pool.
func (f *hostFlags) isReserved() bool { return len(f.worlds) > 0 }

// checkWorlds checks --world and --stay.
func (f *hostFlags) checkWorlds() error {
	if err := base.CheckWorlds(nil, f.worlds); err != nil {
		return err
	}
	for i, w := range f.worlds {
		if slices.Contains(f.worlds[:i], w) {
			return parse.Usagef("--world %s is given twice", w)
		}
	}
	if f.stay && !f.isReserved() {
		return parse.Usagef("--stay is for a host with --world; without --world, the agent always keeps running")
	}
	return nil
}

// makeDirsAbsolute makes --state-dir and --log-dir absolute. --log-dir defaults to STATE-DIR/logs.
func (f *hostFlags) makeDirsAbsolute() (err error) {
	f.stateDir, err = filepath.Abs(f.stateDir)
	if err != nil {
		return fmt.Errorf("--state-dir: %w", err)
	}
	if f.logDir == "" {
		f.logDir = filepath.Join(f.stateDir, "logs")
	}
	f.logDir, err = filepath.Abs(f.logDir)
	if err != nil {
		return fmt.Errorf("--log-dir: %w", err)
	}
	return nil
}

// checkDevices refuses devices that this machine lacks. It warns of devices that it cannot verify,
// unless --check is given.
func (f *hostFlags) checkDevices(devices []string, log hclog.Logger) error {
	list := strings.Join(devices, ",")
	checked, err := hardware.CheckDevices(devices)
	if err != nil {
		return parse.Usagef("cannot offer the devices %s: %v; select other devices with --devices", list, err)
	}
	if !checked && f.check == "" {
		log.Warn("cannot verify that this machine has the devices; give a command that does with --check", "devices", list)
	}
	return nil
}

// warnOfExcess warns if an offer exceeds the processors or the memory of this machine.
func (f *hostFlags) warnOfExcess(offer *musterv1.HostSpec, log hclog.Logger) {
	// With --world, the agent instead checks the processors whenever it is given ranks.
	if err := hardware.CheckProcessors(offer.Slots); err != nil && !f.isReserved() {
		log.Warn("there are more slots than allowed CPUs", "reason", err)
	}
	if _, memory := hardware.Capacity(); offer.MemoryBytes > memory {
		log.Warn("--memory is more than this machine or container has, so the kernel may kill ranks",
			"has", render.MemoryText(memory))
	}
}

// resolveUploadDir returns the real path of --upload-dir, or "" if the flag is not set.
func (f *hostFlags) resolveUploadDir(log hclog.Logger) (string, error) {
	if f.uploadDir == "" {
		return "", nil
	}
	dir, err := resolveDir("--upload-dir", f.uploadDir)
	if err != nil {
		return "", err
	}
	if err := uploads.CheckDir(dir, f.stateDir); err != nil && os.Geteuid() == 0 {
		log.Warn("programs of other users cannot get uploads on this host", "reason", err)
	}
	return dir, nil
}

// resolveDir returns the absolute path of an existing directory. It resolves symbolic links, since
// their owners could redirect them later. flag is for the error message.
func resolveDir(flag, given string) (string, error) {
	dir, err := filepath.Abs(given)
	if err == nil {
		dir, err = filepath.EvalSymlinks(dir)
	}
	info, statErr := os.Stat(dir)
	if err != nil || statErr != nil || !info.IsDir() {
		return "", parse.Usagef("%s %s: give a directory that exists", flag, given)
	}
	return dir, nil
}

// maxSlots is the greatest number of ranks that a host may run at once.
const maxSlots = 4096

// askedDevices returns the devices that --devices selects.
func (f *hostFlags) askedDevices() []string {
	switch f.devices {
	case "auto":
		return hardware.Devices()
	case "none":
		return nil
	}
	return hardware.ParseDevices(f.devices)
}

// offer returns what this host offers.
func (f *hostFlags) offer() *musterv1.HostSpec {
	offer := &musterv1.HostSpec{Slots: f.slots, Devices: f.presentDevices(f.askedDevices())}
	offer.MilliCpus, offer.MemoryBytes = uint32(f.cpus), uint64(f.memory)
	for _, world := range f.worlds {
		offer.Worlds = append(offer.Worlds, &musterv1.ReservedWorld{World: world})
	}
	switch {
	case offer.Slots != 0: // --slots is given.
	case f.isReserved():
		offer.Slots = maxSlots
	case len(offer.Devices) > 0:
		offer.Slots = uint32(len(offer.Devices))
		offer.Features = []string{fsm.FeatureDefaultSlots} // Ranks without GPUs get extra slots.
	default:
		offer.Slots = uint32(runtime.NumCPU())
	}
	return offer
}

// parseOrphan returns how long ranks may run without a leader; 0 selects the cluster's setting.
func (f *hostFlags) parseOrphan() (time.Duration, error) {
	switch f.orphan {
	case "cluster":
		return 0, nil
	case "continue":
		return -1, nil // never
	case "stop":
		if f.orphanTimeout <= 0 {
			return 0, parse.Usagef("--orphan-timeout %v: give a duration above 0", f.orphanTimeout)
		}
		return f.orphanTimeout, nil
	}
	return 0, parse.Usagef("--orphan %q: give cluster, continue or stop", f.orphan)
}
