package lint

import (
	"fmt"
	"go/parser"
	"go/token"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// A rule lists the imports that packages may have. Muster's own packages have no prefix. "x/**" is
// x and everything below it, "std" is the standard library, and "*" is any package.
type rule struct {
	packages []string
	may      []string
	mayNot   []string // exceptions from may
}

const (
	in    = "cmd/internal/"
	cli   = in + "cli/"
	host  = in + "host/"
	child = in + "child/"
	sys   = in + "sys/"

	cobra     = "github.com/spf13/**" // with its package of flags
	yaml      = "go.yaml.in/yaml/v3"
	grpc      = "google.golang.org/grpc/**"
	genproto  = "google.golang.org/genproto/googleapis/rpc/**"
	protobuf  = "google.golang.org/protobuf/**"
	s2        = "github.com/klauspost/compress/s2"
	xsync     = "golang.org/x/sync/**"
	unix      = "golang.org/x/sys/unix"
	hclog     = "github.com/hashicorp/go-hclog"
	hashicorp = "github.com/hashicorp/**"
	ociSpec   = "github.com/opencontainers/runtime-spec/specs-go"
	hraft     = "github.com/hashicorp/raft"
)

// impure are the packages that could make replicas of the state machine differ. The text and JSON
// printers of protobuf are among them because they vary white space on purpose.
var impure = []string{
	"C", "context", "crypto/rand", "hash/maphash", "io/ioutil", "log/**", "math/rand/**", "net/**", "os/**", "plugin", "reflect", "runtime/**",
	"sync/**", "syscall/**", "testing/**", "unique", "unsafe", "weak",
	"google.golang.org/protobuf/encoding/prototext", "google.golang.org/protobuf/encoding/protojson",
}

// serverParts are the packages from which node assembles a server.
var serverParts = []string{"raftnode", "system", "transport/server", "transport/session", "transport/mux"}

// equipment serves tests alone.
var equipment = []string{
	"cmd/testing/**", "cmd/mustertest", sys + "exe/exetest", "fsm/fsmtest", "raftnode/raftnodetest", "system/forecasttest", "transport/tlsconf/tlsconftest", "testing/**", "github.com/stretchr/**",
}

// command returns the rule for a package of the command line. Each may parse, call and print.
func command(name string, more ...string) rule {
	return rule{packages: []string{path.Join(cli, name)}, mayNot: serverParts, may: append(more,
		cli+"flagdef", in+"parse", in+"render", in+"terminal", in+"daemon", sys+"atomicfile",
		"fsm", "fsm/id", "proto/**", "transport/**", cobra, grpc, protobuf, hclog, unix, "std")}
}

// hostPart returns the rule for a package of the agent.
func hostPart(name string, more ...string) rule {
	return rule{packages: []string{host + name}, may: append(more,
		host+"machine", child+"keeper", sys+"userpath", "proto/muster/v1", protobuf, hclog, unix, "std")}
}

// rules describes the architecture. The first rule that names a package applies to it, and each
// package needs one.
var rules = []rule{
	// Examples show what users can write.
	{packages: []string{"deploy/**"}, may: []string{"*"}, mayNot: slices.Concat([]string{"cmd/**", cobra}, serverParts)},

	{packages: []string{"cmd/muster"}, may: []string{in + "cli", "std"}},
	{packages: []string{"cmd/keeper"}, may: []string{child + "keeper", "std"}},

	// Only the command line imports cobra, so all other code works without one.
	command("", cli+"**", in+"slurm", in+"bench/members", host+"hardware"),
	command("submit", cli+"attend", cli+"base", cli+"specflags", cli+"jobfile", cli+"inspect", cli+"lookup", in+"launch", in+"slurm"),
	command("batch", cli+"attend", cli+"base", cli+"specflags", cli+"jobfile", cli+"lookup", cli+"submit", in+"slurm", child+"batchnode", child+"keeper"),
	command("jobs", cli+"base", cli+"specflags", cli+"jobfile", cli+"lookup", in+"slurm"),
	command("inspect", cli+"base", cli+"lookup", host+"logs", "system/output/bounds", "system/webhook", child+"sshd", "golang.org/x/crypto/ssh"),
	command("admin", cli+"base", cli+"lookup", in+"raftlog", in+"statefile", "system/migrate", "system/webhook"),
	command("serve", cli+"base", cli+"specflags", cli+"admin", in+"launch", in+"node/**", host+"**", child+"keeper", child+"mpirun", in+"slurm",
		"raftnode/storage", "system/webhook"),
	command("setup", cli+"base", cli+"admin", cli+"serve", "go.yaml.in/yaml/v3"),
	command("bench", cli+"base", in+"bench/**"),
	command("attend", cli+"base"),
	command("bugreport", cli+"base"),
	command("jobfile", cli+"specflags"),
	command("specflags", cli+"base", cli+"lookup", host+"hardware", host+"rankenv", in+"slurm"),
	command("base", in+"launch"),
	command("lookup"),
	{packages: []string{cli + "flagdef"}, may: []string{in + "parse", cobra, "std"}},

	// Only node assembles a server, so that tests and commands run the same one.
	{packages: []string{in + "node/**"}, may: []string{"*"}, mayNot: []string{cobra, cli + "**", in + "launch", host + "**"}},
	{
		packages: []string{in + "launch"},
		may: []string{
			host + "agent", host + "hardware", host + "statedir",
			in + "daemon", in + "node", in + "parse", in + "render", in + "slurm", in + "terminal",
			"fsm", "fsm/id", "raftnode/peers", "proto/muster/v1", "transport/client", "transport/environ", "transport/tlsconf", grpc, protobuf, hclog, unix, "std",
		},
	},

	// None of these imports fsm or raftnode, so an agent contains no server.
	hostPart("agent", host+"**", child+"puller", sys+"peer", sys+"proc", sys+"pythonpath", sys+"cgroup", child+"container", child+"mpirun", in+"slurm", child+"batchnode", child+"sshd", in+"parse/progress", "transport/client", "transport/tlsconf", "github.com/creack/pty"),
	hostPart("logins", sys+"peer", "transport/client", "transport/loginsocket", "transport/rpcstatus"),
	hostPart("uploads", host+"logs", host+"statedir", host+"rankenv", "system/output/bounds", "transport/archive", "transport/client"),
	hostPart("scratch", host+"logs", host+"statedir", "system/output/bounds"),
	hostPart("series", "system/output/bounds"),
	hostPart("logs", host+"series", sys+"atomicfile", "system/output/bounds", "transport/client"),
	hostPart("stacks", sys+"proc", host+"rankenv", "system/output/bounds"),
	hostPart("collectives", sys+"peer", sys+"pythonpath", "fsm/id"),
	hostPart("pmi", "transport/client"),
	{packages: []string{host + "standby"}, may: []string{"std"}},
	hostPart("statedir", "transport/client", "transport/smallfile"),
	hostPart("rankenv", host+"hardware", child+"container", in+"slurm", "fsm/id", "transport/environ", "transport/tlsconf"),
	hostPart("cores", sys+"proc"),
	hostPart("gpu", host+"hardware", host+"cores", "fsm/id"),
	hostPart("hardware", sys+"proc"),
	hostPart("images", child+"puller", host+"rankenv", child+"container", "transport/client", "transport/image", "transport/loginsocket", ociSpec, "tags.cncf.io/**"),
	hostPart("machine", host+"collectives", sys+"atomicfile", "transport/archive", "transport/smallfile"),
	{packages: []string{in + "host", in + "child", in + "sys"}},
	{packages: []string{in + "parse/progress"}, may: []string{"std"}},
	{packages: []string{sys + "cgroup"}, may: []string{sys + "cgroupfs", sys + "proc", "github.com/opencontainers/cgroups/**", unix, "std"}},
	{
		packages: []string{child + "container"},
		may:      []string{child + "keeper", "transport/environ", ociSpec, "github.com/cyphar/filepath-securejoin", unix, "std"},
	},
	{
		packages: []string{child + "puller"},
		may: []string{
			"transport/image", "transport/smallfile", "proto/muster/v1",
			"github.com/cyphar/filepath-securejoin", "github.com/klauspost/compress/gzip", protobuf, unix, "std",
		},
	},
	{packages: []string{child + "mpirun"}, may: []string{child + "keeper", sys + "exe", sys + "proc", "proto/muster/v1", "transport/client", unix, "std"}},
	{packages: []string{child + "sshd"}, may: []string{sys + "peer", "golang.org/x/crypto/ssh", "github.com/creack/pty", unix, "std"}},
	// Each rank pays for the memory of its keeper.
	{
		packages: []string{child + "keeper"},
		may:      []string{child + "keeper/output", child + "keeper/shm", sys + "cgroupfs", sys + "exe", sys + "pmi", sys + "proc", sys + "userpath", unix, "std"},
	},
	{packages: []string{child + "keeper/output", child + "keeper/shm"}, may: []string{sys + "userpath", unix, "std"}},
	{packages: []string{sys + "cgroupfs"}, may: []string{sys + "proc", unix, "std"}},
	{packages: []string{sys + "pmi"}, may: []string{sys + "exe", unix, "std"}},
	{packages: []string{sys + "exe"}, may: []string{sys + "userpath", "std"}},
	{packages: []string{sys + "exe/exetest"}, may: []string{sys + "exe", "github.com/stretchr/**", "std"}},
	{packages: []string{sys + "userpath", sys + "proc", sys + "peer"}, may: []string{unix, "std"}},
	{packages: []string{in + "parse"}, may: []string{"fsm", "fsm/id", "raftnode/peers", "proto/muster/v1", "transport/client", "transport/input", "transport/smallfile", in + "render", yaml, "std"}},
	{packages: []string{in + "render"}, may: []string{in + "statefile", "fsm", "fsm/id", "proto/muster/v1", "system/webhook", "transport/environ", "transport/tlsconf", protobuf, "std"}},
	{packages: []string{in + "terminal"}, may: []string{host + "logs", child + "keeper", "proto/muster/v1", "github.com/creack/pty", "golang.org/x/**", "std"}},
	{packages: []string{in + "daemon"}, may: []string{hclog, unix, "std"}},
	{packages: []string{in + "raftlog"}, may: []string{"fsm", "fsm/id", "proto/muster/v1", "raftnode/storage", hraft, protobuf, "std"}},
	{packages: []string{in + "statefile"}, may: []string{"fsm", "fsm/id", "proto/muster/v1", protobuf, "std"}},
	{packages: []string{in + "slurm"}, may: []string{"transport/input", "transport/smallfile", "std"}},
	// A step needs no server, so this has no client.
	{
		packages: []string{child + "batchnode"},
		may: []string{
			in + "slurm", child + "keeper", "transport/environ", "proto/muster/v1", "github.com/hashicorp/yamux", xsync, unix, "std",
			child + "container", sys + "userpath", "transport/image", sys + "exe", sys + "peer", sys + "pmi", sys + "proc", sys + "pythonpath",
			"github.com/creack/pty",
		},
	},
	{packages: []string{sys + "atomicfile", sys + "pythonpath", in + "console"}, may: []string{"std"}},
	{packages: []string{"system/output/bounds"}, may: []string{"proto/muster/v1", "std"}},

	// The tests of users import this. It has no agent, since that needs the keeper's binary.
	{
		packages: []string{"cmd/mustertest"},
		may: []string{
			in + "node", "fsm", "proto/muster/v1", "raftnode/peers", "raftnode/storage", "system/archives",
			"transport/client", "transport/tlsconf", hclog, hraft, protobuf, "std",
		},
	},
	// These run servers and agents in one process.
	{
		packages: []string{"cmd/testing/e2e/inprocess", "cmd/testing/e2e/simulation"},
		may:      []string{"*"},
		mayNot:   slices.Concat([]string{cobra, cli + "**", in + "launch"}, serverParts),
	},
	// Tools and tests use the binary and the API, as users do.
	{
		packages: []string{"cmd/testing/**", in + "bench/**"},
		may:      []string{"*"},
		mayNot:   slices.Concat([]string{cobra, cli + "**", in + "launch", in + "node/**"}, serverParts),
	},

	{packages: []string{"proto/muster/v1"}, may: []string{protobuf, "std"}}, // no gRPC: the state machine imports it
	{packages: []string{"proto/muster/v1/musterv1grpc"}, may: []string{"proto/muster/v1", grpc, protobuf, "std"}},
	{packages: []string{"proto/earlier"}, may: []string{"proto/muster/v1", protobuf, "std"}},

	{packages: []string{"fsm/id"}, may: []string{"proto/muster/v1", "std"}, mayNot: impure},
	// The state machine only uses the functions of s2 for single blocks, which are pure.
	{packages: []string{"fsm"}, may: []string{"fsm/id", "proto/muster/v1", protobuf, "github.com/tidwall/btree", s2, "std"}, mayNot: impure},
	{packages: []string{"fsm/fsmtest"}, may: []string{"fsm", "fsm/id", "system/scheduler", "proto/muster/v1", protobuf, "std"}},

	// These packages replicate any state machine, so they do not import fsm.
	{packages: []string{"raftnode/raftnodetest"}, may: []string{"raftnode/storage", "proto/muster/v1", hashicorp, protobuf, "std"}},
	{packages: []string{"raftnode/internal/diskhook"}, may: []string{hashicorp}},
	{packages: []string{"raftnode/internal/received"}, may: []string{hraft, "std"}},
	{packages: []string{"raftnode/storage"}, may: []string{"raftnode/internal/**", "proto/muster/v1", "proto/earlier", hashicorp, "go.etcd.io/bbolt/**", protobuf, unix, "std"}},
	{packages: []string{"raftnode/peers"}, may: []string{"raftnode/internal/received", "raftnode/storage", "proto/muster/v1", hraft, hclog, protobuf, "std"}},
	{packages: []string{"raftnode"}, may: []string{"raftnode/internal/received", "raftnode/peers", "raftnode/storage", "proto/muster/v1", hraft, hraft + "-autopilot", hclog, protobuf, "std"}},

	// A forecast is a function of its snapshot.
	{
		packages: []string{"system/internal/forecast"},
		may:      []string{"fsm", "system/scheduler", "proto/muster/v1", protobuf, "std"},
		mayNot:   []string{"context", "crypto/rand", "log/**", "math/rand/**", "net/**", "os/**"},
	},
	// A plan is a function of the pool and the time.
	{
		packages: []string{"system/scheduler"},
		may:      []string{"fsm", "proto/muster/v1", protobuf, "std"},
		mayNot:   []string{"context", "crypto/rand", "log/**", "math/rand/**", "net/**", "os/**"},
	},
	// It declares interfaces for what it needs of raftnode and transport.
	{packages: []string{"system/**"}, may: []string{"system/**", "fsm", "fsm/id", "proto/muster/v1", "proto/earlier", "github.com/google/btree", xsync, hclog, protobuf, "std"}},

	{packages: []string{"transport/server/internal/admit"}, may: []string{"std"}},
	{
		packages: []string{"transport/server/**", "transport/session/**"},
		may:      []string{"system/**", "fsm", "fsm/id", "proto/**", "transport/archive", "transport/form", "transport/mux", "transport/server/internal/admit", "transport/rpcstatus", "transport/version", "connectrpc.com/**", "transport/tlsconf", grpc, genproto, protobuf, xsync, hclog, "std"},
	},
	{packages: []string{"transport/form"}, may: []string{"fsm", "fsm/id", "proto/**", "transport/rpcstatus", protobuf, "std"}},
	// A client's binary contains no server code.
	{packages: []string{"transport/client/**"}, may: []string{"proto/**", "fsm/id", "transport/rpcstatus", "transport/environ", "transport/input", "transport/loginsocket", "transport/smallfile", "transport/tlsconf", "transport/version", grpc, protobuf, xsync, unix, "std"}},
	{packages: []string{"transport/archive"}, may: []string{"proto/muster/v1", "transport/input", "transport/smallfile", "github.com/klauspost/compress/gzip", "github.com/git-pkgs/gitignore", "std"}},
	{
		packages: []string{"transport/image"},
		may: []string{
			"proto/muster/v1", "transport/environ", "transport/input", "transport/smallfile",
			"github.com/google/go-containerregistry/**", "github.com/klauspost/compress/**", "std",
		},
	},
	{packages: []string{"transport/rpcstatus"}, may: []string{"proto/muster/v1", grpc, genproto, protobuf, "std"}},
	{packages: []string{"transport/loginsocket"}, may: []string{"transport/input", "std"}},
	{packages: []string{"transport/version"}, may: []string{protobuf, "strconv"}},
	{packages: []string{"transport/environ", "transport/input"}, may: []string{"std"}},
	{packages: []string{"transport/smallfile"}, may: []string{"golang.org/x/text/encoding/unicode", "golang.org/x/text/transform", "std"}},
	{packages: []string{"transport/mux", "transport/tlsconf/**"}, may: []string{"transport/tlsconf", "transport/input", "transport/smallfile", "std"}},
}

// TestImports checks every file of the tree against rules.
func TestImports(t *testing.T) {
	for _, name := range goFiles(t) {
		imports, err := importsOf(filepath.Join(root, name), nil)
		require.NoError(t, err)
		for _, complaint := range checkImports(path.Dir(name), imports) {
			t.Errorf("%s: %s", name, complaint)
		}
	}
}

// importsOf returns the import paths of a file, or of src if that is not nil.
func importsOf(name string, src any) ([]string, error) {
	file, err := parser.ParseFile(token.NewFileSet(), name, src, parser.ImportsOnly)
	if err != nil {
		return nil, err
	}
	var imports []string
	for _, spec := range file.Imports {
		imported, err := strconv.Unquote(spec.Path.Value)
		if err != nil {
			return nil, err
		}
		imports = append(imports, imported)
	}
	return imports, nil
}

// checkImports returns an error text for each import that a file of package pkg must not have.
func checkImports(pkg string, imports []string) []string {
	i := slices.IndexFunc(rules, func(r rule) bool { return matchAny(r.packages, pkg) })
	if i < 0 {
		return []string{fmt.Sprintf("package %s has no rule; add one to rules in cmd/testing/lint/imports_test.go", pkg)}
	}
	var complaints []string
	for _, imported := range imports {
		local := strings.TrimPrefix(imported, module+"/")
		if !matchAny(rules[i].may, local) || matchAny(rules[i].mayNot, local) {
			complaints = append(complaints, fmt.Sprintf("package %s must not import %s; the rules are in cmd/testing/lint/imports_test.go", pkg, imported))
		}
	}
	return complaints
}

func matchAny(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(p string) bool { return match(p, name) })
}

func match(pattern, name string) bool {
	if dir, below := strings.CutSuffix(pattern, "/**"); below {
		return name == dir || strings.HasPrefix(name, dir+"/")
	}
	return pattern == "*" || pattern == name || pattern == "std" && isStandard(name)
}

// isStandard reports whether a package is in the standard library: its path has no domain and does
// not begin with a directory of this module.
func isStandard(name string) bool {
	first, _, _ := strings.Cut(name, "/")
	return !strings.Contains(first, ".") && !slices.Contains([]string{"cmd", "deploy", "fsm", "proto", "raftnode", "system", "transport", "C"}, first)
}

func TestImports_Rules(t *testing.T) {
	for _, test := range []struct {
		pkg, imported string
		allowed       bool
	}{
		{"cmd/muster", "muster/cmd/internal/cli", true},
		{"cmd/muster", "muster/raftnode", false},
		{"cmd/internal/child/keeper", "golang.org/x/sys/unix", true},
		{"cmd/internal/child/keeper", "muster/proto/muster/v1", false},
		{"cmd/internal/host/rankenv", "muster/fsm/id", true},
		{"cmd/internal/host/agent", "muster/fsm", false},
		{"cmd/internal/host/agent", "muster/raftnode", false},
		{"cmd/internal/host/agent", "muster/system/output", false},
		{"cmd/internal/host/uploads", "muster/cmd/internal/host/agent", false},
		{"cmd/internal/host/logs", "muster/cmd/internal/host/uploads", false},
		{"cmd/internal/cli/jobs", "muster/cmd/internal/cli/admin", false},
		{"cmd/internal/cli/admin", "muster/cmd/internal/node", false},
		{"cmd/internal/node", "muster/cmd/internal/cli/base", false},
		{"cmd/internal/node", "muster/transport/server", true},
		{"cmd/internal/cli", "muster/transport/server", false},
		{"cmd/internal/cli", "muster/raftnode", false},
		{"cmd/internal/launch", "muster/system", false},
		{"cmd/internal/new", "fmt", false},
		{"deploy/member", "muster/transport/client", true},
		{"deploy/member", "muster/cmd/testing/need", false},
		{"proto/muster/v1", "google.golang.org/protobuf/proto", true},
		{"proto/muster/v1", "google.golang.org/grpc", false},
		{"proto/muster/v1", "muster/proto/muster/v1/musterv1grpc", false},
		{"proto/muster/v1/musterv1grpc", "google.golang.org/grpc", true},
		{"proto/muster/v1/musterv1grpc", "muster/fsm", false},
		{"fsm/id", "strings", true},
		{"fsm/id", "os", false},
		{"fsm/id", "muster/proto/muster/v1", true},
		{"fsm/id", "github.com/tidwall/btree", false},
		{"fsm", "muster/fsm/id", true},
		{"fsm", "muster/proto/muster/v1", true},
		{"fsm", "google.golang.org/protobuf/proto", true},
		{"fsm", "google.golang.org/protobuf/encoding/prototext", false},
		{"fsm", "github.com/tidwall/btree", true},
		{"fsm", "github.com/klauspost/compress/s2", true},
		{"fsm", "github.com/klauspost/compress/zstd", false},
		{"fsm", "time", true},
		{"fsm", "os", false},
		{"fsm", "net/netip", false},
		{"fsm", "sync/atomic", false},
		{"fsm", "log", false},
		{"fsm", "log/slog", false},
		{"fsm", "math", true},
		{"fsm", "math/rand", false},
		{"fsm", "math/rand/v2", false},
		{"fsm", "crypto/rand", false},
		{"fsm", "crypto/sha256", true},
		{"fsm", "hash/maphash", false},
		{"fsm", "unsafe", false},
		{"fsm", "C", false},
		{"fsm", "muster/proto/muster/v1/musterv1grpc", false},
		{"fsm", "muster/fsm/fsmtest", false},
		{"fsm", "muster/system", false},
		{"fsm", "github.com/hashicorp/go-hclog", false},
		{"fsm", "google.golang.org/grpc/codes", false},
		{"fsm/fsmtest", "muster/fsm", true},
		{"fsm/fsmtest", "math/rand/v2", true},
		{"fsm/fsmtest", "muster/raftnode", false},
		{"raftnode", "github.com/hashicorp/raft", true},
		{"raftnode", "github.com/hashicorp/raft-boltdb/v2", false},
		{"raftnode", "muster/raftnode/peers", true},
		{"raftnode/peers", "muster/raftnode/storage", true},
		{"raftnode/peers", "muster/raftnode", false},
		{"raftnode/peers", "go.etcd.io/bbolt", false},
		{"raftnode/storage", "github.com/hashicorp/raft-boltdb/v2", true},
		{"raftnode/storage", "go.etcd.io/bbolt", true},
		{"raftnode/storage", "muster/raftnode/peers", false},
		{"raftnode/storage", "muster/fsm", false},
		{"raftnode", "net", true},
		{"raftnode", "muster/proto/muster/v1", true},
		{"raftnode", "muster/fsm", false},
		{"raftnode", "muster/fsm/id", false},
		{"raftnode", "google.golang.org/grpc", false},
		{"raftnode", "muster/transport/mux", false},
		{"raftnode/raftnodetest", "muster/raftnode/storage", true},
		{"raftnode/raftnodetest", "muster/fsm", false},
		{"system", "muster/system/health", true},
		{"system/health", "github.com/google/btree", true},
		{"system/deliver", "muster/raftnode", false},
		{"system", "muster/transport/session", false},
		{"system", "github.com/hashicorp/raft", false},
		{"system", "github.com/hashicorp/go-hclog", true},
		{"system", "google.golang.org/grpc", false},
		{"transport/server", "muster/system", true},
		{"transport/server", "muster/raftnode", false},
		{"transport/server", "muster/transport/client", false},
		{"transport/session", "google.golang.org/grpc/codes", true},
		{"transport/session", "github.com/hashicorp/raft", false},
		{"transport/client", "muster/fsm/id", true},
		{"transport/client", "muster/fsm", false},
		{"transport/client", "muster/system", false},
		{"transport/rpcstatus", "muster/proto/muster/v1", true},
		{"transport/rpcstatus", "muster/fsm", false},
		{"transport/mux", "net", true},
		{"transport/mux", "google.golang.org/grpc", false},
		{"newpackage", "fmt", false},
	} {
		complaints := checkImports(test.pkg, []string{test.imported})
		require.Equal(t, test.allowed, len(complaints) == 0, "%s imports %s", test.pkg, test.imported)
	}
}

// TestImports_Layers: no rule, also no later one, lets a package reach above itself.
func TestImports_Layers(t *testing.T) {
	allowed := func(pkg, imported string) bool { return len(checkImports(pkg, []string{imported})) == 0 }
	for _, pkg := range packages(t) {
		require.Equal(t, match(cli+"**", pkg), allowed(pkg, "github.com/spf13/cobra"), "%s imports cobra", pkg)
		require.Equal(t, pkg == "cmd/muster" || pkg == in+"cli", allowed(pkg, "muster/"+in+"cli"), "%s imports cli", pkg)
	}
	for _, pkg := range []string{"parse", "render", "terminal", "slurm", "daemon", "host/agent", "child/keeper"} {
		require.False(t, allowed(in+pkg, "muster/"+in+"launch"), "%s imports launch", pkg)
		require.False(t, allowed(in+pkg, "muster/"+in+"node"), "%s imports node", pkg)
	}
}

// TestImports_HostSidePointsDown: host may import child, and both may import sys. No rule allows
// the reverse.
func TestImports_HostSidePointsDown(t *testing.T) {
	above := map[string][]string{child + "**": {host + "**"}, sys + "**": {host + "**", child + "**"}}
	all := packages(t)
	for layer, higher := range above {
		for _, pkg := range all {
			for _, imported := range all {
				if match(layer, pkg) && matchAny(higher, imported) {
					require.NotEmpty(t, checkImports(pkg, []string{module + "/" + imported}), "%s may import %s", pkg, imported)
				}
			}
		}
	}
}

// TestImports_KeeperStaysSmall: each rank pays for the memory of its keeper, so that links neither
// package net nor any library but x/sys.
func TestImports_KeeperStaysSmall(t *testing.T) {
	out, err := exec.Command("go", "list", "-deps", "-tags", "alone", module+"/cmd/keeper").Output()
	require.NoError(t, err)
	reached := strings.Fields(string(out))
	require.Contains(t, reached, module+"/"+sys+"proc")
	require.NotContains(t, reached, "net")
	for _, pkg := range reached {
		require.True(t, matchAny([]string{module + "/**", unix, "std"}, pkg), "the keeper links %s", pkg)
	}
}

// TestImports_AgentContainsNoServer also follows the imports of imports.
func TestImports_AgentContainsNoServer(t *testing.T) {
	out, err := exec.Command("go", "list", "-deps", module+"/"+in+"host/agent").Output()
	require.NoError(t, err)
	reached := strings.Fields(string(out))
	require.Contains(t, reached, "muster/fsm/id")
	require.NotContains(t, reached, "muster/fsm")
	require.NotContains(t, reached, "muster/raftnode")
}

// TestImports_MustertestNeedsNoKeeper: a user's checkout lacks the binary that the keeper embeds.
func TestImports_MustertestNeedsNoKeeper(t *testing.T) {
	out, err := exec.Command("go", "list", "-deps", module+"/cmd/mustertest").Output()
	require.NoError(t, err)
	reached := strings.Fields(string(out))
	require.Contains(t, reached, module+"/"+in+"node")
	require.NotContains(t, reached, module+"/"+child+"keeper")
}

// TestImports_BinaryContainsNoEquipment reads the files for all systems. It ends at libraries,
// since hashicorp/raft itself imports testing.
func TestImports_BinaryContainsNoEquipment(t *testing.T) {
	graph := map[string][]string{}
	for _, name := range goFiles(t) {
		imports, err := importsOf(filepath.Join(root, name), nil)
		require.NoError(t, err)
		graph[path.Dir(name)] = append(graph[path.Dir(name)], imports...)
	}
	contained := func() []string {
		reached := []string{"cmd/muster", "cmd/keeper"}
		for i := 0; i < len(reached); i++ {
			for _, imported := range graph[reached[i]] {
				if pkg := strings.TrimPrefix(imported, module+"/"); !slices.Contains(reached, pkg) {
					reached = append(reached, pkg)
				}
			}
		}
		return slices.DeleteFunc(reached, func(pkg string) bool { return !matchAny(equipment, pkg) })
	}
	require.Empty(t, contained())
	graph[in+"bench/local"] = []string{"muster/cmd/testing/need"}
	require.Contains(t, contained(), "cmd/testing/need")
}

func TestImports_Snippet(t *testing.T) {
	imports, err := importsOf("a.go", "package fsm\nimport (\n\tclock \"time\"\n\t. \"os\"\n\t_ \"muster/system\"\n)\nthis is not Go")
	require.NoError(t, err)
	require.Len(t, checkImports("fsm", imports), 2)
}
