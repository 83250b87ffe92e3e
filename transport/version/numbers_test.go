package version_test

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	_ "muster/proto/muster/v1/musterv1grpc"
	"muster/transport/version"
)

// droppable are the new fields of requests that a released server may drop, and why.
var droppable = map[protoreflect.FullName]string{
	"muster.v1.HostSpec.features":       "no world needs a feature under version 1",
	"muster.v1.HelloMember.features":    "the same",
	"muster.v1.HostSpec.milli_cpus":     "no world asks for processors under version 1",
	"muster.v1.HostSpec.memory_bytes":   "the same for memory",
	"muster.v1.HelloMember.unwell":      "the host is then cordoned at its next rank, by Exit.unfit",
	"muster.v1.ViewRequest.with_places": "the view then lists no places",
	"muster.v1.Exit.unwell":             "the same",
	"muster.v1.ExecStart.resumable":     "the command then ends with its call, as the answer says",
	"muster.v1.ExecStart.lease":         "the command then waits a minute for its caller, and Attend is refused",
}

// numbered is a field, or a value of an enum.
type numbered struct {
	name   protoreflect.FullName
	number int
}

// present returns the fields of each message of the protocol, and the values of each enum.
func present() map[protoreflect.FullName][]numbered {
	all := map[protoreflect.FullName][]numbered{}
	protoregistry.GlobalTypes.RangeMessages(func(m protoreflect.MessageType) bool {
		d := m.Descriptor()
		all[d.FullName()] = nil
		for i := range d.Fields().Len() {
			f := d.Fields().Get(i)
			all[d.FullName()] = append(all[d.FullName()], numbered{f.FullName(), int(f.Number())})
		}
		return true
	})
	protoregistry.GlobalTypes.RangeEnums(func(e protoreflect.EnumType) bool {
		d := e.Descriptor()
		for i := range d.Values().Len() {
			v := d.Values().Get(i)
			all[d.FullName()] = append(all[d.FullName()], numbered{v.FullName(), int(v.Number())})
		}
		return true
	})
	maps.DeleteFunc(all, func(name protoreflect.FullName, _ []numbered) bool {
		return !strings.HasPrefix(string(name), "muster.v1.")
	})
	return all
}

func listOf(rules int) string { return fmt.Sprintf("testdata/version%d.txt", rules) }

// released reads the numbers in each message and enum of a version. The list of version 1 has only
// those of requests, and only the highest number of each.
func released(t *testing.T, rules int) map[protoreflect.FullName][]int {
	text, err := os.ReadFile(listOf(rules))
	require.NoError(t, err)
	known := map[protoreflect.FullName][]int{}
	for line := range strings.Lines(string(text)) {
		words := strings.Fields(line)
		var numbers []int
		for _, word := range words[1:] {
			number, err := strconv.Atoi(word)
			require.NoError(t, err)
			numbers = append(numbers, number)
		}
		if rules == 1 {
			for lower := range numbers[0] {
				numbers = append(numbers, lower)
			}
		}
		known[protoreflect.FullName(words[0])] = numbers
	}
	return known
}

// misnumbered lists the additions to the messages and enums of a released version whose numbers
// name no later one.
func misnumbered(t *testing.T, rules int, known map[protoreflect.FullName][]int) (names []protoreflect.FullName) {
	all := present()
	for parent, numbers := range known {
		require.Contains(t, all, parent)
		for _, n := range all[parent] {
			isLater := n.number/100 > rules && n.number/100 <= version.Current
			if !slices.Contains(numbers, n.number) && !isLater && droppable[n.name] == "" {
				names = append(names, n.name)
			}
		}
	}
	return names
}

// TestNumbers_TellTheVersion: no new part of a request escapes the check of clients. With
// MUSTER_GOLDEN set, it first writes the list of the current version. Do that once, for a release.
func TestNumbers_TellTheVersion(t *testing.T) {
	if os.Getenv("MUSTER_GOLDEN") != "" {
		writeList(t)
	}
	lists, err := filepath.Glob("testdata/version*.txt")
	require.NoError(t, err)
	for rules := 1; rules <= max(len(lists), version.Current-1); rules++ {
		require.Empty(t, misnumbered(t, rules, released(t, rules)), "give these a number from %d00 on, or add them to droppable", len(lists)+1)
	}
}

// TestNumbers_PlantedBreaks takes a number out of a list, as if it were new.
func TestNumbers_PlantedBreaks(t *testing.T) {
	for _, c := range []struct {
		rules        int
		parent, name protoreflect.FullName
	}{
		{1, "muster.v1.WorldSpec", "muster.v1.WorldSpec.notify"},
		{1, "muster.v1.Grant.Role", "muster.v1.Grant.ROLE_PROC"},
		{2, "muster.v1.WorldSpec", "muster.v1.WorldSpec.needs"},
		{2, "muster.v1.Grant.Role", "muster.v1.Grant.ROLE_USER"},
		{2, "muster.v1.SubmitJobRequest", "muster.v1.SubmitJobRequest.spec"},
		{4, "muster.v1.WorldSpec", "muster.v1.WorldSpec.whole_hosts"},
		{4, "muster.v1.Image", "muster.v1.Image.digest"},
		{5, "muster.v1.UpsertWorldRequest", "muster.v1.UpsertWorldRequest.submitter"},
	} {
		known, all := released(t, c.rules), present()
		known[c.parent] = slices.DeleteFunc(known[c.parent], func(n int) bool { return slices.Contains(all[c.parent], numbered{c.name, n}) })
		require.Equal(t, []protoreflect.FullName{c.name}, misnumbered(t, c.rules, known))
	}
}

func writeList(t *testing.T) {
	require.NoFileExists(t, listOf(version.Current), "the list of a release is never changed")
	var lines []string
	for parent, parts := range present() {
		line := string(parent)
		for _, n := range parts {
			line += " " + strconv.Itoa(n.number)
		}
		lines = append(lines, line+"\n")
	}
	slices.Sort(lines)
	require.NoError(t, os.WriteFile(listOf(version.Current), []byte(strings.Join(lines, "")), 0o644))
}
