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

// ownDirectory is, for each daemon, the directory of its place.
const ownDirectory = "/proc/self/cwd"

// switches are the options of mpirun without a value. An unknown option may have one, so a --wdir
// after it is still found.
var switches = strings.Fields(`allow-run-as-root bind-to-core bind-to-socket bycore bynode byslot continuous d debug debug-daemons
	debug-daemons-file debug-devel disable-recovery display-allocation display-devel-allocation display-devel-map display-diffable-map
	display-map display-topo do-not-resolve enable-recovery fwd-mpirun-port get-stack-traces index-argv-by-rank leave-session-attached
	merge-stderr-to-stdout nolocal nooversubscribe noprefix novm oversubscribe pernode preload-binary q quiet report-bindings
	report-child-jobs-separately report-state-on-timeout s show-progress tag-output timestamp-output use-hwthread-cpus v verbose xml`)

// InOwnDirectories returns the arguments with which mpirun starts each process in the directory of
// its place. By default it uses the path of its own, and the home directory where that is missing.
// No MCA parameter changes that. The arguments of any other program stay as they are.
func InOwnDirectories(program string, args []string) []string {
	command, _ := exe.BehindEnv(exe.Command{Program: program, Args: args})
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
	values := 0        // how many the latest option still takes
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
			values = 2
		default:
			values = 1
		}
	}
	return false
}

// warnOfDirectory warns if mpirun, the parent of this process, sends its processes to the first
// host's copy of an upload. A script or a wrapper has then hidden it from InOwnDirectories.
func warnOfDirectory(log io.Writer, rank uint32) {
	upload := os.Getenv("MUSTER_UPLOAD_DIR")
	localRanks := cmp.Or(os.Getenv("MUSTER_LOCAL_WORLD_SIZE"), os.Getenv("LOCAL_WORLD_SIZE"))
	if upload == "" || fmt.Sprint(rank) != localRanks { // once, for the second place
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
