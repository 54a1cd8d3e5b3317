package sqltable

import (
	"errors"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/flows"
)

// These have the fields that are left out on purpose, by the reason.
var (
	inNeither = map[string]string{
		"only a replay needs it":           "Context Query",
		"only the last time of a Tally":    "LastNS.Tally Revision.Tally",
		"only for an end that varies":      "SrcBits DstBits FirstPort LastPort",
		"it only says who else records it": "AtServer",
	}
	notInParquet = map[string]string{
		"a row sums up an hour":         "LatencyNS Row Problem Rule",
		"a row has the kind of its end": "SrcIdentity DstIdentity",
	}
)

func TestEachFieldOfAFlowIsInTheAPIAndInParquet(t *testing.T) {
	t.Parallel()
	packets := flows.Flow{Count: 1, Key: flows.Key{
		Src: netip.MustParseAddr("10.0.0.1"), Dst: netip.MustParseAddr("10.0.0.2"), SrcName: "shop/web", Protocol: 6, Port: 80,
		Verdict: flows.Dropped, Reason: 1, Direction: abi.Egress,
	}}
	packets.Volume.Sent.Packets = 1
	request, query := packets, packets
	request.Request = flows.Request{Protocol: "http/2", Method: "GET", Path: "/"}
	query.Request = flows.Request{Protocol: flows.ProtocolDNS, Host: "a.example", QueryType: 1}
	for name, index := range fieldsOf(reflect.TypeFor[flows.Flow](), nil) {
		inAPI, inParquet := isListed(inNeither, name), isListed(inNeither, name) || isListed(notInParquet, name)
		for _, f := range []flows.Flow{packets, request, query} {
			other := f
			change(reflect.ValueOf(&other).Elem().FieldByIndex(index))
			inAPI = inAPI || !proto.Equal(flows.FlowProto("n1", &f), flows.FlowProto("n1", &other))
			inParquet = inParquet || !reflect.DeepEqual(parquetRowsOf(t, &f), parquetRowsOf(t, &other))
		}
		if !inAPI || !inParquet {
			t.Errorf("%s: in the API %t, in Parquet %t; add it, or list it with a reason", name, inAPI, inParquet)
		}
	}
}

func isListed(byReason map[string]string, name string) bool {
	exact, _, _ := strings.Cut(name, " ")
	field, _, _ := strings.Cut(exact, ".")
	for _, names := range byReason {
		if slices.Contains(strings.Fields(names), field) || slices.Contains(strings.Fields(names), exact) {
			return true
		}
	}
	return false
}

// fieldsOf returns the fields by FIELD.STRUCT, and the name of that struct's own field.
func fieldsOf(t reflect.Type, path []int) map[string][]int {
	all := map[string][]int{}
	for i := range t.NumField() {
		f, index := t.Field(i), append(slices.Clone(path), i)
		if f.Type.Kind() != reflect.Struct || f.Type == reflect.TypeFor[netip.Addr]() {
			all[f.Name+"."+t.Name()] = index
			continue
		}
		for name, inner := range fieldsOf(f.Type, index) {
			all[name+" "+f.Name] = inner
		}
	}
	return all
}

func change(v reflect.Value) {
	switch {
	case v.CanInt():
		v.SetInt(v.Int() + 1e6)
	case v.CanUint():
		v.SetUint(v.Uint() + 1)
	case v.Kind() == reflect.Bool:
		v.SetBool(true)
	case v.Kind() == reflect.String:
		v.SetString(map[bool]string{true: "tls", false: v.String() + "a/b"}[v.String() == "http/2"])
	case v.Kind() == reflect.Slice:
		v.Set(reflect.ValueOf([]string{"other."}))
	default:
		v.Set(reflect.ValueOf(netip.MustParseAddr("10.0.0.3")))
	}
}

func parquetRowsOf(t *testing.T, f *flows.Flow) (rows []Flow) {
	t.Helper()
	h := Hours{Emit: func(all []Flow) error { rows = all; return nil }}
	if err := errors.Join(h.Add(f), h.Flush()); err != nil {
		t.Fatal(err)
	}
	return rows
}
