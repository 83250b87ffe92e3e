// Package cluster runs Muster servers as processes of this machine.
//
// Every such cluster starts from a Plan, which yields the names, addresses and command lines. Run
// starts one with a new secret, in a local.Group that ends the servers and removes their data.
// A test that ends its processes itself passes each Node to local.Start.
package cluster
