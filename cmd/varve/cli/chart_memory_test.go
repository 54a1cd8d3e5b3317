package cli

import "testing"

// The request grows by the maps, unless the user has chosen the agent's memory: a request above a limit would be refused.
func TestChartRequestsMemoryForMaps(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		values byPath
		want   string
	}{
		{byPath{}, "448Mi"},
		{byPath{"resources.requests.memory": "300Mi"}, "300Mi"},
		{byPath{"resources.requests.memory": "256Mi"}, "256Mi"},
		{byPath{"resources.limits.memory": "384Mi"}, "256Mi"},
		{byPath{"resources.requests": nil}, "0"},
	} {
		if got := chartPods(t, c.values)["varve"].Spec.Containers[0].Resources.Requests.Memory().String(); got != c.want {
			t.Errorf("with %v the agent requests %s, want %s", c.values, got, c.want)
		}
	}
}
