// Package pythonpath keeps the hook of --watch-collectives at the head of PYTHONPATH. The agent
// puts it there for a rank. A batch node does so again for each task, since the script may have
// changed the variable. Package host/collectives has the hook itself.
package pythonpath
