// Package lint checks rules of the source tree that the compiler does not check. It contains only
// tests, one file for each subject:
//
//	ci_test.go           CI selects steps by their paths, and runs all steps each night
//	clock_test.go        only a few files use the wall clock
//	copies_test.go       a copy of a message declares the fields that it omits
//	environment_test.go  the manual lists every variable
//	files_test.go        files are replaced durably
//	frozen_test.go       the files of a release never change
//	gates_test.go        rules name gates, and no versions
//	imports_test.go      packages import only what the architecture allows
//	links_test.go        links lead to existing headings, and reach every page
//	named_pages_test.go  alerts and messages name existing pages
//	named_tests_test.go  pages name existing tests
//	outside_test.go      no path leaves the tree
//	pages_test.go        the files and functions that pages name exist
//	paths_test.go        agents and keepers reach the paths of users through one package
//	promised_test.go     the users' docs import only packages whose names are promised
//	prose_test.go        comments and pages are in plain English
//	proto_test.go        no stored message has a map
//	purity_test.go       the state machine is deterministic
//	real_time_test.go    "make test-real" finds each test that needs real time
//	sentences_test.go    only files named wording or stored_texts search our own messages
//	tree_test.go         each package of the binary has a doc.go
//
// Each check also runs on snippets that violate it, so a check that no longer finds anything fails.
package lint
