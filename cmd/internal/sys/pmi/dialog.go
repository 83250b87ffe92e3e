package keeper

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
)

// PMI-1 is a protocol of lines with NAME=VALUE pairs, in which the program waits for each response.
// Flux RFC 13 specifies it, and MPICH's mpiexec is its reference.

const (
	maxPMIName, maxPMIKey, maxPMIValue = 256, 64, 1024
	maxPMILine                         = 4096
	// maxPMIBytes bounds the keys of a rank. Each counts with pmiKeyOverhead.
	maxPMIBytes, pmiKeyOverhead = 1 << 20, 64
	// A rank may send pmiLines lines, and pmiLinesPerRank more for each rank of its world. The work
	// for them does not count towards its limits. MPICH sends a few for each rank.
	pmiLines, pmiLinesPerRank = 1 << 16, 64
)

// pmiStore is the key-value space of a rank. An error means that the rank must fail, or has ended.
type pmiStore interface {
	init()
	put(key, value string)
	get(key string) (value string, found bool, err error)
	barrier() error
}

// pmiFailure ends a rank with an exit code.
type pmiFailure struct {
	code uint32
	text string
}

func (f *pmiFailure) Error() string { return f.text }

func pmiViolation(format string, args ...any) error {
	return &pmiFailure{1, "its PMI client " + fmt.Sprintf(format, args...)}
}

// pmiDialog is the server's side of the lines of one rank.
type pmiDialog struct {
	mpi   MPI
	store pmiStore

	open     bool // between init and finalize
	bytes    int  // of its keys
	spawning bool // within the lines of a spawn
	// The last spawn of a series has the same value in both, and only it gets a response.
	spawns, spawnsSoFar string
}

// serve responds to lines until an error, which is a pmiFailure if the program is at fault.
func (d *pmiDialog) serve(in io.Reader, respond func(line string) error) error {
	lines, most := bufio.NewReaderSize(in, maxPMILine), pmiLines+pmiLinesPerRank*uint64(d.mpi.Size)
	for range most {
		line, err := lines.ReadSlice('\n')
		if errors.Is(err, bufio.ErrBufferFull) {
			return pmiViolation("sent a line of more than %d bytes", maxPMILine)
		}
		if err != nil {
			return err
		}
		response, err := d.handle(string(line[:len(line)-1]))
		if err == nil && response != "" {
			err = respond(response + "\n")
		}
		if err != nil {
			return err
		}
	}
	return pmiViolation("sent %d requests, which is the limit", most)
}

// pmiField returns a field of a line. The field "value" is the last one, and may contain spaces.
func pmiField(line, name string) string {
	head, value, _ := strings.Cut(line, " value=")
	if name == "value" {
		return value
	}
	for pair := range strings.FieldsSeq(head) {
		if n, v, _ := strings.Cut(pair, "="); n == name {
			return v
		}
	}
	return ""
}

// handle returns the response to a line; empty if it has none.
func (d *pmiDialog) handle(line string) (string, error) {
	if d.spawning || pmiField(line, "mcmd") == "spawn" {
		return d.refuseSpawn(line), nil
	}
	command := pmiField(line, "cmd")
	switch command {
	case "init":
		if pmiField(line, "pmi_version") != "1" {
			return "cmd=response_to_init rc=-1 pmi_version=1 pmi_subversion=1", nil
		}
		d.open = true
		d.store.init()
		return "cmd=response_to_init rc=0 pmi_version=1 pmi_subversion=1", nil
	case "abort":
		return "", aborted(pmiField(line, "exitcode"))
	case "finalize":
		d.open = false
		return "cmd=finalize_ack rc=0", nil
	case "get_maxes":
		return fmt.Sprintf("cmd=maxes rc=0 kvsname_max=%d keylen_max=%d vallen_max=%d", maxPMIName, maxPMIKey, maxPMIValue), nil
	case "get_appnum":
		return "cmd=appnum rc=0 appnum=0", nil
	case "get_universe_size":
		return fmt.Sprint("cmd=universe_size rc=0 size=", d.mpi.Size), nil
	case "get_my_kvsname":
		return "cmd=my_kvsname rc=0 kvsname=" + d.mpi.Name, nil
	case "publish_name", "unpublish_name", "lookup_name":
		return "cmd=" + strings.TrimSuffix(command, "name") + "result rc=-1 msg=not_supported", nil
	case "put", "get", "barrier_in":
		if !d.open {
			return "", pmiViolation("sent %s without init", command)
		}
		return d.access(command, line)
	}
	return "", pmiViolation("sent %+.60q, which is no request of PMI-1", line)
}

// access handles the commands that need the store.
func (d *pmiDialog) access(command, line string) (string, error) {
	if command == "barrier_in" {
		return "cmd=barrier_out rc=0", d.store.barrier()
	}
	key, value := pmiField(line, "key"), pmiField(line, "value")
	switch {
	case pmiField(line, "kvsname") != d.mpi.Name:
		return "cmd=" + command + "_result rc=-1 msg=unknown_kvsname", nil
	case key == "" || len(key) > maxPMIKey || len(value) > maxPMIValue:
		return "cmd=" + command + "_result rc=-1 msg=invalid_length", nil
	case command == "put":
		if d.bytes += len(key) + len(value) + pmiKeyOverhead; d.bytes > maxPMIBytes {
			return "", pmiViolation("put more than %d MiB of keys", maxPMIBytes>>20)
		}
		d.store.put(strings.Clone(key), strings.Clone(value)) // without the rest of the line
		return "cmd=put_result rc=0", nil
	}
	value, found, err := d.store.get(key)
	if !found {
		return "cmd=get_result rc=-1 msg=key_not_found", err
	}
	return "cmd=get_result rc=0 value=" + value, err
}

// refuseSpawn reads a line of MPI_Comm_spawn. The size of a world is fixed, so it gets an error.
func (d *pmiDialog) refuseSpawn(line string) (response string) {
	d.spawning = line != "endcmd"
	switch name, value, _ := strings.Cut(line, "="); {
	case name == "totspawns":
		d.spawns = value
	case name == "spawnssofar":
		d.spawnsSoFar = value
	case !d.spawning && d.spawns == d.spawnsSoFar:
		return "cmd=spawn_result rc=-1 msg=not_supported"
	}
	return ""
}

// aborted returns the failure for MPI_Abort. As with exit, only the low byte of the code counts. A
// rank that aborts never succeeds.
func aborted(exitCode string) error {
	n, err := strconv.ParseInt(exitCode, 10, 64)
	if err != nil {
		n = 1
	}
	code := max(uint32(uint8(n)), 1)
	if code == CodeCannotRun || code == CodeNotFound {
		return &pmiFailure{code: code} // with a text, these would mean that it was never started
	}
	return &pmiFailure{code, fmt.Sprintf("it called MPI_Abort with code %d", n)}
}
