package gpu

import (
	"fmt"
	"hash/crc32"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"

	musterv1 "muster/proto/muster/v1"
)

type kind = musterv1.GPUNews_Kind

const (
	sound       = musterv1.GPUNews_KIND_UNSPECIFIED
	loggedXid   = musterv1.GPUNews_KIND_XID
	switchFault = musterv1.GPUNews_KIND_SWITCH
	needsReset  = musterv1.GPUNews_KIND_NEEDS_RESET
	needsReboot = musterv1.GPUNews_KIND_NEEDS_REBOOT
	needsRepair = musterv1.GPUNews_KIND_NEEDS_REPAIR
	lost        = musterv1.GPUNews_KIND_LOST
	wasReset    = musterv1.GPUNews_KIND_WAS_RESET
	present     = musterv1.GPUNews_KIND_PRESENT

	advisesReset = musterv1.GPUNews_KIND_ADVISES_RESET
	drainsP2P    = musterv1.GPUNews_KIND_DRAINS_P2P
	drainedP2P   = musterv1.GPUNews_KIND_DRAINED_P2P
	noDriver     = musterv1.GPUNews_KIND_NO_DRIVER
	selfReset    = musterv1.GPUNews_KIND_SELF_RESET
)

const (
	noXid                    = 0
	xidOffTheBus, xidVerdict = 79, 154
	// The Xids of NVLink 5 say in their text whether they are fatal.
	firstLinkXid, lastLinkXid = 144, 150
)

// record is a record of the kernel's log about a GPU or a switch. It has none of the text.
type record struct {
	seq     uint64
	sum     uint32        // the checksum of the line
	uptime  time.Duration // at which it was written
	address string
	kind    kind // sound if the driver withdraws its verdict, or confirms a reset
	xid     uint32
}

// pattern returns a matcher for expr. It compiles expr on first use, to keep start-up fast.
func pattern(expr string) func(text string) []string {
	compiled := sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expr) })
	return func(text string) []string { return compiled().FindStringSubmatch(text) }
}

const addressExpr = `([[:xdigit:]]{4,8}:[[:xdigit:]]{2}:[[:xdigit:]]{2})(?:\.\d)?`

// Users choose the names of processes, which records quote. So each pattern is anchored, and ends
// before such a name or begins after it. Only the kernel can write priorities below 8.
var (
	matchAddress = pattern(`^` + addressExpr + `$`)
	matchHeader  = pattern(`^[0-7],(\d{1,19}),(\d{1,19}),`)
	matchXid     = pattern(`^NVRM: Xid \((?:PCI:)?` + addressExpr + `(?: GPU-C?I:\w+)*\): (\d{1,9}),`)
	matchVerdict = pattern(`GPU recovery action changed from 0x\w+ \(([\w ]+)\) to 0x\w+ \(([\w ]+)\)\s*$`)
	matchSwitch  = pattern(`^nvidia-nvswitch\d+: SXid \(PCI:` + addressExpr + `\): (\d{1,9}), Fatal`)
	matchFallen  = pattern(`^NVRM: (?:The NVIDIA )?GPU (?:at )?` + addressExpr +
		`(?:(?:: GPU)? has|\S* *NVRM: \(PCI ID: [\w:]+\) installed in this system has\S* *NVRM:) fallen off the bus`)
	// A process name can add one of these words to a record, but cannot remove the driver's word.
	matchFatal    = pattern(`\bFatal\b`)
	matchNonfatal = pattern(`(?i)\bnon-?fatal\b`)
	// Newer kernels omit the second "amdgpu:". The braces have the number of an event.
	matchAMD = pattern(`^amdgpu ` + addressExpr + `: (?:amdgpu: )?(?:\{\d+\} ?)?(.*)`)
)

// amdMessages has the messages of AMD's driver that matter. That driver resets a GPU by itself,
// also after a program has hung it, so a reset alone takes no GPU out.
var amdMessages = []struct {
	match func(message string) []string
	kind  kind
}{
	{pattern(`^uncorrectable hardware error ?\(`), needsReset},
	// A line with "in total" only repeats earlier errors.
	{pattern(`^(?:socket: \d+, die: \d+,? )?[1-9]\d* (?:new )?uncorrectable hardware errors detected in +\w+ block`), needsReset},
	{pattern(`^GPU reset begin!`), selfReset},
	{pattern(`^GPU reset\(\d+\) succeeded`), sound},
	{pattern(`^GPU reset(?:\(\d+\) failed| end with ret = -)`), needsReboot},
	{pattern(`^device lost from bus`), lost},
}

// parseAddress returns one form for all spellings of a PCI address; empty for another text.
func parseAddress(text string) string {
	found := matchAddress(text)
	if found == nil {
		return ""
	}
	domain, rest, _ := strings.Cut(strings.ToLower(found[1]), ":")
	return fmt.Sprintf("%04s:%s", strings.TrimLeft(domain, "0"), rest)
}

// parseRecord reads a line such as "4,801,9104,-;NVRM: Xid (PCI:0000:9b:00): 79, …".
func parseRecord(line string) (r record, ok bool) {
	prefix, text, _ := strings.Cut(line, ";")
	header := matchHeader(prefix)
	if header == nil {
		return r, false
	}
	if found := matchXid(text); found != nil {
		xid := uint32(number(found[2]))
		r = record{address: parseAddress(found[1]), kind: kindOfXid(xid, text), xid: xid}
	} else if found := matchFallen(text); found != nil {
		r = record{address: parseAddress(found[1]), kind: loggedXid, xid: xidOffTheBus}
	} else if found := matchSwitch(text); found != nil {
		r = record{kind: switchFault, xid: uint32(number(found[2]))}
	} else if found := matchAMD(text); found != nil {
		r.address = parseAddress(found[1])
		r.kind, ok = kindOfAMDMessage(found[2])
	}
	r.seq, _ = strconv.ParseUint(header[1], 10, 64)
	r.sum = crc32.ChecksumIEEE([]byte(line))
	r.uptime = time.Duration(number(header[2])) * time.Microsecond
	return r, ok || r.xid != 0
}

// kindOfXid returns the recovery action that the text of an Xid calls for, or else loggedXid.
func kindOfXid(xid uint32, text string) kind {
	isOfLink := firstLinkXid <= xid && xid <= lastLinkXid
	if isOfLink && matchFatal(text) != nil && matchNonfatal(text) == nil {
		return needsReset
	}
	if xid != xidVerdict {
		return loggedXid
	}
	found := matchVerdict(text)
	if found == nil {
		return loggedXid
	}
	from, _ := parseVerdict(found[1])
	to, known := parseVerdict(found[2])
	switch {
	case !known:
		return loggedXid
	case from == drainsP2P && to == sound:
		return drainedP2P // The end of a drain does not mean that the GPU was reset.
	default:
		return to
	}
}

func kindOfAMDMessage(message string) (k kind, known bool) {
	for _, m := range amdMessages {
		if m.match(message) != nil {
			return m.kind, true
		}
	}
	return sound, false
}

// parseVerdict reads a recovery action, whose spelling differs between drivers.
func parseVerdict(action string) (k kind, known bool) {
	action = strings.ToLower(action)
	switch {
	case strings.Contains(action, "reboot"):
		return needsReboot, true
	case strings.Contains(action, "drain") && strings.Contains(action, "reset"):
		return advisesReset, true // Work that the fault has not hit may finish first.
	case strings.Contains(action, "drain"):
		return drainsP2P, true
	case strings.Contains(action, "reset"):
		return needsReset, true
	}
	return sound, action == "none"
}
