package pmi

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"

	"muster/cmd/internal/sys/exe"
)

const (
	maxName, maxKey, maxValue = 256, 64, 1024
	maxLine                   = 4096
	// maxBytes bounds the keys of a rank.
	maxBytes = 1 << 20
	// KeyOverhead is what a key counts for, beyond the bytes of its name and value.
	KeyOverhead = 64
	// A rank may send baseLines lines, and linesPerRank more for each rank of its world. The bound
	// exists because the server's work is not charged to the rank. MPICH sends a few lines per rank.
	baseLines, linesPerRank = 1 << 16, 64
)

// Store is the key-value space of a rank. An error means that the rank must fail, or has ended.
type Store interface {
	// Init is called for each valid init of the program.
	Init()
	Put(key, value string)
	Get(key string) (value string, found bool, err error)
	// Barrier returns when all ranks have entered it.
	Barrier() error
}

// Failure ends a rank with an exit code.
type Failure struct {
	Code uint32
	Text string
}

func (f *Failure) Error() string { return f.Text }

// Violation returns the Failure of a program that has broken the protocol.
func Violation(format string, args ...any) error {
	return &Failure{Code: 1, Text: "its PMI client " + fmt.Sprintf(format, args...)}
}

// Dialog is the server's side of the lines of one rank.
type Dialog struct {
	// Size is the number of ranks, and Name that of their key-value space.
	Size  uint32
	Name  string
	Store Store

	open     bool // between init and finalize
	bytes    int  // the total size of the keys that the rank has put
	spawning bool // within the lines of a spawn
	// Spawn requests come in a series. Only the last gets a response, and there these two are equal.
	spawns, spawnsSoFar string
}

// IsOpen reports whether the program has begun and not finalized, so other ranks would wait for it.
func (d *Dialog) IsOpen() bool { return d.open }

// Serve responds to lines until an error, which is a Failure if the program is at fault.
func (d *Dialog) Serve(in io.Reader, respond func(line string) error) error {
	lines := bufio.NewReaderSize(in, maxLine)
	most := baseLines + linesPerRank*uint64(d.Size)
	for range most {
		line, err := lines.ReadSlice('\n')
		if errors.Is(err, bufio.ErrBufferFull) {
			return Violation("sent a line of more than %d bytes", maxLine)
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
	return Violation("sent %d requests, which is the limit", most)
}

// field returns a field of a line. The field "value" is the last one, and may contain spaces.
func field(line, name string) string {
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
func (d *Dialog) handle(line string) (string, error) {
	if d.spawning || field(line, "mcmd") == "spawn" {
		return d.refuseSpawn(line), nil
	}
	command := field(line, "cmd")
	switch command {
	case "init":
		if field(line, "pmi_version") != "1" {
			return "cmd=response_to_init rc=-1 pmi_version=1 pmi_subversion=1", nil
		}
		d.open = true
		d.Store.Init()
		return "cmd=response_to_init rc=0 pmi_version=1 pmi_subversion=1", nil
	case "abort":
		return "", aborted(field(line, "exitcode"))
	case "finalize":
		d.open = false
		return "cmd=finalize_ack rc=0", nil
	case "get_maxes":
		return fmt.Sprintf("cmd=maxes rc=0 kvsname_max=%d keylen_max=%d vallen_max=%d", maxName, maxKey, maxValue), nil
	case "get_appnum":
		return "cmd=appnum rc=0 appnum=0", nil
	case "get_universe_size":
		return fmt.Sprint("cmd=universe_size rc=0 size=", d.Size), nil
	case "get_my_kvsname":
		return "cmd=my_kvsname rc=0 kvsname=" + d.Name, nil
	case "publish_name", "unpublish_name", "lookup_name":
		return "cmd=" + strings.TrimSuffix(command, "name") + "result rc=-1 msg=not_supported", nil // such as lookup_result
	case "put", "get", "barrier_in":
		if !d.open {
			return "", Violation("sent %s without init", command)
		}
		return d.access(command, line)
	}
	return "", Violation("sent %+.60q, which is no request of PMI-1", line)
}

// access handles the commands that need the store.
func (d *Dialog) access(command, line string) (string, error) {
	if command == "barrier_in" {
		return "cmd=barrier_out rc=0", d.Store.Barrier()
	}
	key, value := field(line, "key"), field(line, "value")
	switch {
	case field(line, "kvsname") != d.Name:
		return "cmd=" + command + "_result rc=-1 msg=unknown_kvsname", nil
	case key == "" || len(key) > maxKey || len(value) > maxValue:
		return "cmd=" + command + "_result rc=-1 msg=invalid_length", nil
	case command == "put":
		d.bytes += len(key) + len(value) + KeyOverhead
		if d.bytes > maxBytes {
			return "", Violation("put more than %d MiB of keys", maxBytes>>20)
		}
		d.Store.Put(strings.Clone(key), strings.Clone(value)) // without the rest of the line
		return "cmd=put_result rc=0", nil
	}
	value, found, err := d.Store.Get(key)
	if !found {
		return "cmd=get_result rc=-1 msg=key_not_found", err
	}
	return "cmd=get_result rc=0 value=" + value, err
}

// refuseSpawn reads a line of MPI_Comm_spawn. The size of a world is fixed, so it gets an error.
func (d *Dialog) refuseSpawn(line string) (response string) {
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
	if code == exe.CodeCannotRun || code == exe.CodeNotFound {
		return &Failure{Code: code} // with a text, these would mean that it was never started
	}
	return &Failure{code, fmt.Sprintf("it called MPI_Abort with code %d", n)}
}
