package daemon

import (
	"encoding/binary"
	"os"
	"slices"
	"strings"
	"time"
)

// AdoptTimeZone makes time.Local obey a TZ in the form of POSIX, such as JST-9 or
// CET-1CEST,M3.5.0,M10.5.0/3, as date(1) and Slurm do. Package time only looks for a file of that
// name, and falls back to UTC. Call it before starting any goroutine that reads the time.
func AdoptTimeZone() {
	rule := strings.TrimPrefix(os.Getenv("TZ"), ":")
	if rule == "" || time.Local.String() != "UTC" { // As in the C library, a file takes precedence.
		return
	}
	if zone, err := zoneOfRule(rule); err == nil {
		time.Local = zone
	}
}

// zoneOfRule returns the zone that a POSIX rule describes, or UTC if the rule is malformed.
//
// Package time evaluates such a rule only as the footer of a zone file (RFC 8536), where it governs
// the times after the last transition. So this builds a file without transitions.
func zoneOfRule(rule string) (*time.Location, error) {
	const name = "UTC\x00"
	header := make([]byte, 36) // the magic, the version, padding, and four counts that are zero
	copy(header, "TZif2")
	header = binary.BigEndian.AppendUint32(header, 1) // the number of local time types
	header = binary.BigEndian.AppendUint32(header, uint32(len(name)))
	utc := make([]byte, 6) // a local time type: the offset, the flag for DST, and the index of its name
	block := slices.Concat(header, utc, []byte(name))
	// The first block is for readers of version 1, and the second for later ones.
	return time.LoadLocationFromTZData(rule, slices.Concat(block, block, []byte("\n"+rule+"\n")))
}
