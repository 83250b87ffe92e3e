package slurm

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

var (
	hostItem = regexp.MustCompile(`(?:[^][,]|\[[0-9]+(?:-[0-9]+)?(?:,[0-9]+(?:-[0-9]+)?)*\])+`)
	hostList = regexp.MustCompile(`^` + hostItem.String() + `(?:,` + hostItem.String() + `)*$`)
)

const (
	// maxHostRange limits the hosts of one range in a host list, with what follows it.
	maxHostRange = 1 << 16
	// maxHosts limits the hosts of a whole list.
	maxHosts = 1 << 18
)

var errTooMany = fmt.Errorf("it has more than %d hosts", maxHosts)

// expandHosts returns the hosts of a list as Slurm writes it, such as "v[01-03,7],login".
func expandHosts(list string) ([]string, error) {
	if !hostList.MatchString(list) {
		return nil, fmt.Errorf("host list %q: write it as Slurm does, such as node[1-4,7],login", list)
	}
	var hosts []string
	for _, item := range hostItem.FindAllString(list, -1) {
		expanded, err := expandHost(item)
		if len(hosts)+len(expanded) > maxHosts {
			err = errTooMany
		}
		if err != nil {
			return nil, fmt.Errorf("host list %q: %w", list, err)
		}
		hosts = append(hosts, expanded...)
	}
	return hosts, nil
}

// expandHost expands the first brackets of one item, and then the others.
func expandHost(item string) ([]string, error) {
	before, rest, found := strings.Cut(item, "[")
	if !found {
		return []string{item}, nil
	}
	ranges, after, _ := strings.Cut(rest, "]")
	ends, err := expandHost(after)
	if err != nil {
		return nil, err
	}
	var hosts []string
	for part := range strings.SplitSeq(ranges, ",") {
		from, to, isRange := strings.Cut(part, "-")
		if !isRange {
			to = from
		}
		first, err1 := strconv.ParseUint(from, 10, 64)
		last, err2 := strconv.ParseUint(to, 10, 64)
		if err1 != nil || err2 != nil {
			return nil, fmt.Errorf("range %s has a number of more than 64 bits", part)
		}
		if last < first || last-first >= maxHostRange/uint64(len(ends)) {
			return nil, fmt.Errorf("range %s has no hosts, or more than %d", part, maxHostRange)
		}
		for i := range last - first + 1 {
			for _, end := range ends {
				hosts = append(hosts, fmt.Sprintf("%s%0*d%s", before, len(from), first+i, end)) // zeros as in from
			}
		}
		if len(hosts) > maxHosts {
			return nil, errTooMany
		}
	}
	return hosts, nil
}
