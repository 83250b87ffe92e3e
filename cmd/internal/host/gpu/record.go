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
)

const xidOffTheBus, xidVerdict = 79, 154

// record is a record of the kernel's log about a GPU or a switch. It has none of the text.
type record struct {
	seq     uint64
	sum     uint32        // of the line
	uptime  time.Duration // at which it was written
	address string
	kind    kind // sound if the driver withdraws its verdict
	xid     uint32
}

// pattern compiles at the first use, since each start of the binary would pay for it.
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
	matchVerdict = pattern(`GPU recovery action changed from 0x\w+ \([\w ]+\) to 0x\w+ \(([\w ]+)\)\s*$`)
	matchSwitch  = pattern(`^nvidia-nvswitch\d+: SXid \(PCI:` + addressExpr + `\): (\d{1,9}), Fatal`)
	matchFallen  = pattern(`^NVRM: (?:The NVIDIA )?GPU (?:at )?` + addressExpr +
		`(?:(?:: GPU)? has|\S* *NVRM: \(PCI ID: [\w:]+\) installed in this system has\S* *NVRM:) fallen off the bus`)
)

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
		r = record{address: parseAddress(found[1]), kind: loggedXid, xid: uint32(number(found[2]))}
	} else if found := matchFallen(text); found != nil {
		r = record{address: parseAddress(found[1]), kind: loggedXid, xid: xidOffTheBus}
	} else if found := matchSwitch(text); found != nil {
		r = record{kind: switchFault, xid: uint32(number(found[2]))}
	}
	if r.kind == loggedXid && r.xid == xidVerdict {
		if found := matchVerdict(text); found != nil {
			if verdict, known := parseVerdict(found[1]); known {
				r.kind = verdict
			}
		}
	}
	r.seq, _ = strconv.ParseUint(header[1], 10, 64)
	r.sum, r.uptime = crc32.ChecksumIEEE([]byte(line)), time.Duration(number(header[2]))*time.Microsecond
	return r, r.xid != 0
}

// parseVerdict reads a recovery action, whose spelling differs between drivers.
func parseVerdict(action string) (k kind, known bool) {
	switch action = strings.ToLower(action); {
	case strings.Contains(action, "reboot"):
		return needsReboot, true
	case strings.Contains(action, "reset"), strings.Contains(action, "drain"):
		return needsReset, true
	}
	return sound, action == "none"
}
