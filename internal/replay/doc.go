// Package replay tries other policies and Services on recorded flows, and suggests policies from them. seen*.go reduces the flows to
// kinds of connections.
//
// whatifapi_override.go plans a folder as an apply would. Each node then tries the objects on its own flows
// (internal/audit/replay_present.go, replay_services.go).
package replay
