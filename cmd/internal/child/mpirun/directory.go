package mpirun

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"muster/cmd/internal/sys/exe"
)

// ownDirectory is a path that each daemon resolves to its own working directory.
const ownDirectory = "/proc/self/cwd"

// switches are mpirun's options that take no value. Any other option is assumed to take a value,
// which is then not mistaken for the program.
var switches = strings.Fields(`allow-run-as-root bind-to-core bind-to-socket bycore bynode byslot continuous d debug debug-daemons
	debug-daemons-file debug-devel disable-recovery display-allocation display-devel-allocation display-devel-map display-diffable-map
	display-map display-topo do-not-resolve enable-recovery fwd-mpirun-port get-stack-traces index-argv-by-rank leave-session-attached
	merge-stderr-to-stdout nolocal nooversubscribe noprefix novm oversubscribe pernode preload-binary q quiet report-bindings
	report-child-jobs-separately report-state-on-timeout s show-progress tag-output timestamp-output use-hwthread-cpus v verbose xml`)

// InOwnDirectories adds --wdir to mpirun's arguments, so that each process starts in the directory
// of its place. The default is mpirun's own directory or else the home, and no MCA parameter
// changes that. args stay unchanged for other programs, and if the user has chosen a directory.
func InOwnDirectories(program string, args []string) []string {
	command, _ := exe.BehindEnv(exe.Command{Program: program, Args: args}) // skips a leading `env A=B`
	name := strings.TrimSuffix(filepath.Base(command.Program), ".openmpi")
	isMpirun := name == "mpirun" || name == "mpiexec"
	if !isMpirun || command.WorkingDirectory != "" || namesDirectory(command.Args) {
		return args
	}
	inOwn := []string{"--wdir", ownDirectory}
	argsOfEnv := args[:len(args)-len(command.Args)] // empty unless env starts mpirun
	all := slices.Concat(argsOfEnv, inOwn)
	for _, arg := range command.Args {
		all = append(all, arg)
		if arg == ":" { // another program follows
			all = append(all, inOwn...)
		}
	}
	return all
}

// namesDirectory reports whether mpirun's own options include --wdir. They precede each program,
// so `-np 2 --wdir /a prog` has it, and `-np 2 prog --wdir /a` does not.
func namesDirectory(args []string) bool {
	inProgram := false // the arguments belong to a program, up to the next colon
	values := 0        // how many values the latest option still takes
	for _, arg := range args {
		option, _, hasValue := strings.Cut(strings.TrimLeft(arg, "-"), "=")
		switch {
		case arg == ":":
			inProgram = false
			values = 0
		case inProgram:
		case !strings.HasPrefix(arg, "-"):
			inProgram = values == 0
			values--
		case option == "wdir" || option == "wd":
			return true
		case hasValue || option == "" || slices.Contains(switches, option):
			values = 0
		case strings.HasSuffix(option, "mca"):
			values = 2 // as in --mca NAME VALUE
		default:
			values = 1
		}
	}
	return false
}

// warnOfDirectory warns if mpirun, the parent of this process, runs inside an upload without
// --wdir. Other hosts keep their copy of the upload at another path. The option is missing if a
// script starts mpirun, since InOwnDirectories cannot add it there.
func warnOfDirectory(log io.Writer, rank uint32) {
	upload := os.Getenv("MUSTER_UPLOAD_DIR")
	localRanks := cmp.Or(os.Getenv("MUSTER_LOCAL_WORLD_SIZE"), os.Getenv("LOCAL_WORLD_SIZE"))
	if upload == "" || fmt.Sprint(rank) != localRanks { // warn only once, at the first rank of the second place
		return
	}
	upload, _ = filepath.EvalSymlinks(upload)
	here, _ := os.Readlink(ownDirectory)
	line, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", os.Getppid()))
	if err != nil {
		return
	}
	isInUpload := strings.HasPrefix(here+"/", upload+"/")
	argsOfMpirun := strings.Split(string(line), "\x00")[1:]
	if isInUpload && !namesDirectory(argsOfMpirun) {
		fmt.Fprintln(log,
			"muster: warning: processes on other hosts start outside their copy of the upload: give mpirun --wdir", ownDirectory)
	}
}
