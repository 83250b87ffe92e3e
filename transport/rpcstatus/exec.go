package rpcstatus

// IdleKey is metadata of ServeExec. It states that the command has not started, or has ended.
const IdleKey = "muster-idle"
