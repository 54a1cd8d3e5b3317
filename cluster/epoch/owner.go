package epoch

import (
	"context"
	"path/filepath"
	"time"
)

const ownerFile = "owner.json"

// Owner is the orchestrator's cluster to which a log belongs (ADR 104).
type Owner struct {
	// UID is empty in a state directory that has not learned it yet.
	UID string `json:"uid,omitempty"`
	// Created is when the cluster was set up. Without a UID it is a time at which the log's cluster existed already, or
	// zero if the log may belong to any.
	Created time.Time `json:"created,omitzero"`
}

// LoadOwner reads the owner of a state directory. found is false if only a release has used the directory.
func LoadOwner(stateDir string) (o Owner, found bool, err error) {
	found, err = readJSON(filepath.Join(stateDir, ownerFile), &o, "delete the file, and the agent writes it again")
	return o, found, err
}

// Save returns when the file is durable.
func (o Owner) Save(stateDir string) error {
	return writeJSON(filepath.Join(stateDir, ownerFile), o)
}

// Check returns the registry's cluster, and whether a log with this owner belongs to it. isOwn says whether a token
// names the log's CA.
func (o Owner) Check(ctx context.Context, registry Registry, isOwn func(token string) bool) (now Owner, belongs bool, err error) {
	now, err = registry.Owner(ctx)
	switch {
	case err != nil:
		return now, false, err
	case o.UID != "":
		return now, o.UID == now.UID, nil
	case o.Created.IsZero() || !now.Created.After(o.Created):
		return now, true, nil
	}
	r, err := registry.Read(ctx) // a clock may have been wrong
	return now, err == nil && isOwn(r.Token), err
}
