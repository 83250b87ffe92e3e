package slurm

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode/utf8"

	"muster/transport/input"
	"muster/transport/smallfile"
)

// hostItem matches a name in which brackets enclose numbers and ranges, such as v[01-03,7].
const hostItem = `(?:[^][,]|\[[0-9]+(?:-[0-9]+)?(?:,[0-9]+(?:-[0-9]+)?)*\])+`

// hostList validates a list before input.Hosts, which also accepts the brackets of IPv6 addresses.
var hostList = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^` + hostItem + `(?:,` + hostItem + `)*$`) })

// ExpandHosts returns the hosts of a list as Slurm writes it, such as "v[01-03,7],login".
func ExpandHosts(list string) ([]string, error) {
	if !utf8.ValidString(list) {
		return nil, errors.New("a name is not UTF-8: write the list in that encoding")
	}
	if !hostList().MatchString(list) {
		return nil, fmt.Errorf("host list %.200q: write it as Slurm does, such as node[1-4,7],login", list)
	}
	hosts, err := input.Hosts(list)
	if err != nil {
		return nil, fmt.Errorf("host list %w", err)
	}
	return hosts, nil
}

// FoldHosts is the reverse of ExpandHosts. It keeps the order, as the first host runs the script.
func FoldHosts(hosts []string) string {
	var groups []string
	for len(hosts) > 0 {
		prefix, _ := splitNumber(hosts[0])
		var numbers []string
		for _, host := range hosts {
			own, number := splitNumber(host)
			if own != prefix || number == "" {
				break
			}
			numbers = append(numbers, number)
		}
		if len(numbers) < 2 {
			groups = append(groups, hosts[0])
			hosts = hosts[1:]
			continue
		}
		groups = append(groups, prefix+"["+foldNumbers(numbers)+"]")
		hosts = hosts[len(numbers):]
	}
	return strings.Join(groups, ",")
}

// maxHostDigits is the length of the numbers that surely fit in an int.
const maxHostDigits = 9

// splitNumber cuts a name before its final number, which is empty if there is none.
func splitNumber(host string) (prefix, number string) {
	prefix = strings.TrimRight(host, "0123456789")
	if len(host)-len(prefix) > maxHostDigits {
		return host, ""
	}
	return prefix, host[len(prefix):]
}

// foldNumbers writes consecutive numbers as ranges, such as "08-11,13".
func foldNumbers(numbers []string) string {
	var ranges []string
	for len(numbers) > 0 {
		first, _ := strconv.Atoi(numbers[0])
		n := 1
		for n < len(numbers) && numbers[n] == fmt.Sprintf("%0*d", len(numbers[0]), first+n) {
			n++
		}
		if n == 1 {
			ranges = append(ranges, numbers[0])
		} else {
			ranges = append(ranges, numbers[0]+"-"+numbers[n-1])
		}
		numbers = numbers[n:]
	}
	return strings.Join(ranges, ",")
}

// readHosts reads the value of --nodelist or --exclude. A value with a slash names a file.
func readHosts(list string) ([]string, error) {
	if strings.Contains(list, "/") {
		return readHostFile(list)
	}
	return distinctHosts(list)
}

// readHostFile reads a list of hosts in which, as under Slurm, # begins a comment.
func readHostFile(path string) ([]string, error) {
	text, err := smallfile.ReadLenient(path)
	if err != nil {
		return nil, err
	}
	return distinctHosts(regexp.MustCompile(`#[^\r\n]*`).ReplaceAllString(text, ""))
}

// distinctHosts returns the sorted hosts of a list, which may be empty or have white space.
func distinctHosts(list string) ([]string, error) {
	entries := input.Entries(list)
	if len(entries) == 0 {
		return nil, nil
	}
	hosts, err := ExpandHosts(strings.Join(entries, ","))
	slices.Sort(hosts)
	return slices.Compact(hosts), err
}

// HostNotes returns a note for each option that was meant to choose hosts, and does not. A failed
// command leaves an empty file or value, with which the job would take any host.
func (s Size) HostNotes() (notes []string) {
	add := func(setting Setting, why string) {
		notes = append(notes, "warning: "+setting.Errorf("it has no effect, since %s", why).Error())
	}
	var required Setting
	for _, setting := range s.given {
		if setting.Name != "nodelist" && setting.Name != "nodefile" {
			continue
		}
		if required.Option != nil && required.Name != setting.Name {
			add(required, "--"+setting.Name+" replaces it")
		}
		required = setting
	}
	if required.Option != nil && len(s.Hosts) == 0 {
		add(required, "it names no host")
	}
	excluded, _ := s.given.Last("exclude")
	if excluded.Value != "" && len(s.Excluded) == 0 { // templates leave --exclude empty on purpose
		add(excluded, "it names no host")
	}
	return notes
}
