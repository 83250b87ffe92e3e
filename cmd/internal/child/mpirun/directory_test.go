package mpirun

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

// An @ stands for the option that is added.
func TestInOwnDirectories_ReadsOnlyTheOptionsOfMpirun(t *testing.T) {
	for _, line := range []string{
		"mpirun @ ./train --wd 0.01",
		"mpiexec @ -np 2 --mca a b --tag-output train --wdir=x : @ --map-by=node other -wd 1",
		"/usr/bin/env -u A B=1 env mpirun.openmpi @ -x B train",
		"mpirun -np 2 --mca a b --wdir /x train",
		"mpirun --unknown value --unknown -wd /x train",
		"mpirun a : --wdir=/x b",
		"env -C /x mpirun train",
		"env -u mpirun train",
		"echo mpirun",
		"env",
	} {
		given := strings.Fields(strings.ReplaceAll(line, "@", ""))
		want := strings.Fields(strings.ReplaceAll(line, "@", "--wdir "+ownDirectory))
		assert.Equal(t, want[1:], InOwnDirectories(given[0], given[1:]), line)
	}
}
