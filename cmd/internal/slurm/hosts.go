package slurm

import (
	"fmt"
	"regexp"

	"muster/transport/input"
)

const hostItem = `(?:[^][,]|\[[0-9]+(?:-[0-9]+)?(?:,[0-9]+(?:-[0-9]+)?)*\])+`

// hostList is stricter than input.Hosts, which leaves other brackets to IPv6 addresses.
var hostList = regexp.MustCompile(`^` + hostItem + `(?:,` + hostItem + `)*$`)

// expandHosts returns the hosts of a list as Slurm writes it, such as "v[01-03,7],login".
func expandHosts(list string) ([]string, error) {
	if !hostList.MatchString(list) {
		return nil, fmt.Errorf("host list %.200q: write it as Slurm does, such as node[1-4,7],login", list)
	}
	hosts, err := input.Hosts(list)
	if err != nil {
		return nil, fmt.Errorf("host list %w", err)
	}
	return hosts, nil
}
