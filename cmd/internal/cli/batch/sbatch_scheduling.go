package batch

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"muster/transport/input"
)

// This file reads the options about scheduling of which Muster can obey only some values.

// defaultNice is what --nice means without a value.
const defaultNice = "100"

// readScheduling refuses the values that Muster cannot obey, and reads the priority.
func (s *submission) readScheduling() error {
	isThisCluster := func(name string) bool { return name == clusterName || name == "all" }
	if setting, isGiven := s.given.Last("clusters"); isGiven && !slices.ContainsFunc(input.Entries(setting.Value), isThisCluster) {
		return setting.Errorf("this cluster is called %s: omit the option, and choose another cluster with MUSTER_SERVERS", clusterName)
	}
	if setting, isGiven := s.given.Last("no-kill"); isGiven && !slices.Contains([]string{"off", "no"}, strings.ToLower(setting.Value)) {
		return setting.Errorf("a script cannot outlive one of its nodes: omit the option, and the job is requeued instead")
	}
	if setting, _ := s.given.Last("exclusive"); setting.Value != "" {
		return setting.Errorf("Muster cannot keep only some jobs off a host: omit the value to get whole hosts")
	}
	return s.readPriority()
}

// readPriority subtracts --nice from --priority.
func (s *submission) readPriority() error {
	for _, name := range []string{"priority", "nice"} {
		setting, isGiven := s.given.Last(name)
		if !isGiven {
			continue
		}
		const bits = 31 // so the difference fits
		n, err := strconv.ParseInt(cmp.Or(setting.Value, defaultNice), 10, bits)
		if err != nil {
			return setting.Errorf("give a whole number of up to nine digits")
		}
		if name == "nice" {
			n = -n
		}
		s.priority += n
	}
	return nil
}
