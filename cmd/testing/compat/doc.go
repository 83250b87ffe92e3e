// Package compat checks that a program which follows the user docs of a release works with this
// tree. That holds for v1.6.0 and all later releases. The package contains only tests:
//
//	TestCompatible       make check-compat   compares the protocol and the Go names
//	TestNothingVanishes  make check-compat   compares the binary and the Python package with lists
//	TestPlantedBreaks    make check-planted  checks those two
//
// # Comparisons
//
// TestCompatible takes the tree of each release from the git history, and runs two tools:
//
//	protocol  buf breaking on proto/, for calls and stored records: wire, JSON names, generated code
//	go        apidiff on transport/client, cmd/mustertest, proto/muster/v1 with its gRPC package,
//	          fsm/id and image.Pin
//
// All other Go names change freely. A promised name may be removed if each release that has it
// marks it as deprecated.
//
// # Lists
//
// The directory of a release in testdata/releases has one sorted list for each guard.
// TestNothingVanishes runs the built binary as its users do, and fails if it misses an entry. An
// addition needs no entry. No entry depends on a Go package or name below cmd/.
//
//	commands    each command and alias, with the names, shorthands and types of its flags;
//	            one that a release has shown may be hidden later, while the binary accepts it
//	options     the keys of a server's file, its MUSTER_ variables, and the cluster's settings
//	json        the paths and types of keys in -o json, in webhooks, and in answers to logins;
//	            the headers of webhooks, and the columns of -o csv
//	job-files   the keys of job files, and the requests that the files in testdata/jobs stand for
//	exit-codes  the code of each case that the guard brings about
//	variables   the environment of ranks, of "exec" and of "watch --exec", with the fixed values;
//	            the variables that muster and the Go SDK read
//	metrics     the name, type and labels of each series, and the values of enumerated labels
//	routes      each method over gRPC and over HTTP, and the other paths of HTTP
//	python      public names, bases and members of classes, parameters with their positions and
//	            defaults, and the variables that the package reads; the settings of the launcher
//	            for Hydra
//
// # Planted breaks
//
// TestPlantedBreaks builds a copy of the tree with breaks of each kind and some compatible changes.
// Each guard must name its breaks, and nothing else.
//
// # Held by other tests
//
// The JSON list has the keys that a small cluster shows. The protocol comparison holds all other
// keys of protobuf messages, and the names of enum values. Exit code 5 needs a disk that hangs; see
// process.TestDiskHangs_ServerEnds. The codes 93 and 124 of "shell" depend on how soon the cluster
// learns of an end; see process.TestShell. The plugin for submitit needs that package, so only its
// own tests hold it. Text for people, and the defaults of flags, are in no list. Not every
// machine can run a container, so process.TestImage_ChangesOnlyTheFiles holds the variables in one.
//
// Some stored bytes do not come from generated code, so buf cannot see them:
//
//	members in snapshots (fsm/store_wire.go)  fsm.TestAppendMember_EncodesLikeProtobuf
//	frames of state files, digests, ranks     fsm.TestGolden
//	node.json, votes, checksums of the log    process.TestFormats_OfAllReleases
//	files of agents and keepers               process.TestFormats_AgentsOfAllReleases
//	login files                               process.TestFormats_LoginsOfAllReleases
//
// # A new release
//
// First extend the guards that cannot find additions by themselves. A new command that prints JSON
// needs a step in json_test.go. A new exit code, path of HTTP or variable that Muster reads needs a
// case in its guard, and a new key of job files a new file in testdata/jobs. A new option of
// Slurm's commands needs a word in slurm_test.go. After the freeze, add plants for what only the
// new release has.
//
// A step must give the same keys on each run and machine, since a list never changes.
// deploy/docs/internals/checklists.md has the other steps of a release.
package compat
