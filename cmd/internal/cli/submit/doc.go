// Package submit has the command submit. It gets a request from specflags for a world, or from
// jobfile for a job. Then it uploads directories, sends the request, and with --wait follows the
// output to the end. The flags of the command are in specflags.
//
// The command shell submits a world that only holds room, and opens a terminal beside it.
package submit
