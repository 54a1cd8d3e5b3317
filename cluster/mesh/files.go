package mesh

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// readEvery is how often the files with the clusters to connect are read.
const readEvery = 5 * time.Second

// ParseDescription parses the output of `varve clustermesh describe`.
func ParseDescription(text []byte) (*varvev1.ClusterDescription, error) {
	described := new(varvev1.ClusterDescription)
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(text, described); err != nil {
		return nil, fmt.Errorf("is not the output of `varve clustermesh describe`: %w", err)
	}
	return described, nil
}

// connectFiles connects the clusters that are described in the files of a folder. The name of a file is the
// cluster's name here. It ignores files that begin with a dot, which Kubernetes adds when it mounts a Secret.
func (m *Mesh) connectFiles(ctx context.Context) error {
	entries, err := os.ReadDir(m.Files)
	if errors.Is(err, os.ErrNotExist) {
		return nil // the Secret does not exist yet
	}
	if err != nil {
		return err
	}
	var errs []error
	for _, e := range entries {
		if name := e.Name(); !strings.HasPrefix(name, ".") {
			if err := m.connectFile(ctx, name); err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", filepath.Join(m.Files, name), err))
			}
		}
	}
	return errors.Join(errs...)
}

func (m *Mesh) connectFile(ctx context.Context, file string) error {
	text, err := input.ReadFile(filepath.Join(m.Files, file))
	if err != nil {
		return err
	}
	described, err := ParseDescription(text)
	if err != nil {
		return err
	}
	name := strings.TrimSuffix(file, ".json")
	if described.Name == m.Cluster && name == m.Cluster {
		return nil // this cluster itself: all clusters may use the same Secret
	}
	want := &eventpb.ClusterConnected{Name: name, OwnName: described.Name, Authority: described.Authority, Addresses: described.Addresses, Ranges: described.Ranges}
	if x, ok := m.Log.View().RemoteCluster(name); ok {
		if !trust.Includes(x.Authority, want.Authority) {
			return fmt.Errorf("names another CA than cluster %s has here; if that cluster has rotated its CA, write the file again with "+
				"`varve clustermesh describe`; if it is another cluster, disconnect the old one", name)
		}
		want.Authority = x.Authority
		if want.Namespaces = x.Namespaces; proto.Equal(x.PB(), want) {
			return nil
		}
	}
	_, err = log.AppendOne(ctx, m.Log, &eventpb.Event{
		Actor: &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN, Name: "file:" + file}, Origin: &eventpb.Origin{Cluster: m.Cluster, Node: m.Node},
		Payload: &eventpb.Event_ClusterConnected{ClusterConnected: want},
	})
	return err
}
