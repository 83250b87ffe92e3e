// Package submit has the command submit. It gets a request from specflags for a world, or from
// jobfile for a job. Request.Finish then pins the images, uploads directories and sends the
// request. With --wait, the command follows the output to the end. Its flags are in specflags.
//
// The command shell submits a world that only holds room, and opens a terminal beside it.
package submit
