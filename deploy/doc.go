// Package deploy has the tests of the units, containers, manifests and alerts below this directory.
package deploy
