package manifests

import (
	"slices"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
)

func TestNamedPortsAreThoseOfTheAppAndItsSidecars(t *testing.T) {
	const spec = `
initContainers:
- ports: [{name: http, containerPort: 9000}, {name: metrics, containerPort: 9001}, {name: setup, containerPort: 9002}]
- restartPolicy: Always
  ports: [{name: http, containerPort: 7000}, {name: http, containerPort: 7000, protocol: UDP}, {name: metrics, containerPort: 7001}]
containers:
- ports: [{name: http, containerPort: 8080}]
- ports: [{name: http, containerPort: 8081}]
`
	var document yaml.Node
	if err := yaml.Unmarshal([]byte(spec), &document); err != nil {
		t.Fatal(err)
	}
	want := []fsm.NamedPort{
		{Name: "http", Protocol: policy.ProtoTCP, Port: 8080},
		{Name: "http", Protocol: policy.ProtoUDP, Port: 7000},
		{Name: "metrics", Protocol: policy.ProtoTCP, Port: 7001},
	}
	if got, err := namedPorts(document.Content[0]); err != nil || !slices.Equal(got, want) {
		t.Errorf("the ports are %v (%v), want %v", got, err, want)
	}
}
