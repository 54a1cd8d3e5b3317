package policy

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/varve-net/varve/log/eventpb"
)

// compileGroup checks a group of machines at AWS. The error is an ErrInvalid.
func compileGroup(pb *eventpb.AwsGroup) (*Group, error) {
	if pb == nil {
		return nil, fmt.Errorf("%w: missing", ErrInvalid)
	}
	g := &Group{
		SecurityGroupIDs: slices.Clone(pb.SecurityGroupIds), SecurityGroupNames: slices.Clone(pb.SecurityGroupNames), Region: pb.Region,
		VPCNames: slices.Clone(pb.VpcNames), SubnetNames: slices.Clone(pb.SubnetNames),
	}
	for _, l := range pb.Labels {
		g.Labels = append(g.Labels, GroupLabel{l.GetKey(), l.GetValue()})
	}
	for _, list := range []struct {
		name   string
		values *[]string
	}{
		{"security_group_ids", &g.SecurityGroupIDs}, {"security_group_names", &g.SecurityGroupNames},
		{"vpc_names", &g.VPCNames}, {"subnet_names", &g.SubnetNames},
	} {
		if n := len(*list.values); n > maxGroupTerms {
			return nil, fmt.Errorf("%s: %w: got %d, at most %d are allowed", list.name, ErrInvalid, n, maxGroupTerms)
		}
		for _, v := range *list.values {
			if problem := checkGroupTerm(v); problem != "" || v == "" {
				return nil, fmt.Errorf("%s %q: %w: %s", list.name, v, ErrInvalid, cmp.Or(problem, "empty"))
			}
		}
		slices.Sort(*list.values)
		*list.values = slices.Compact(*list.values)
	}
	if n := len(g.Labels); n > maxGroupTerms {
		return nil, fmt.Errorf("labels: %w: got %d, at most %d are allowed", ErrInvalid, n, maxGroupTerms)
	}
	slices.SortFunc(g.Labels, func(a, b GroupLabel) int { return strings.Compare(a.Key, b.Key) })
	for i, l := range g.Labels {
		if problem := cmp.Or(checkGroupTerm(l.Key), checkGroupTerm(l.Value)); problem != "" || l.Key == "" {
			return nil, fmt.Errorf("labels %q: %w: %s", l.Key, ErrInvalid, cmp.Or(problem, "empty key"))
		}
		if i > 0 && g.Labels[i-1].Key == l.Key {
			return nil, fmt.Errorf("labels %q: %w: given twice", l.Key, ErrInvalid)
		}
	}
	if problem := checkGroupTerm(g.Region); problem != "" {
		return nil, fmt.Errorf("region %q: %w: %s", g.Region, ErrInvalid, problem)
	}
	return g, nil
}

// checkGroupTerm returns what is wrong with a part of a group; "" if nothing. AWS allows
// 256 characters for the value of a tag.
func checkGroupTerm(s string) string {
	if !utf8.ValidString(s) || utf8.RuneCountInString(s) > 256 {
		return "must be at most 256 characters of UTF-8"
	}
	return ""
}

// ID is the group's name in the log: 32 hexadecimal digits, computed from String.
func (g *Group) ID() string {
	sum := sha256.Sum256([]byte(g.String()))
	return hex.EncodeToString(sum[:16])
}

// PB returns the group as events store it: as a peer.
func (g *Group) PB() *eventpb.Peer {
	if g.File != "" {
		return &eventpb.Peer{Peer: &eventpb.Peer_FileGroup{FileGroup: &eventpb.FileGroup{Name: g.File}}}
	}
	pb := &eventpb.AwsGroup{
		SecurityGroupIds: g.SecurityGroupIDs, SecurityGroupNames: g.SecurityGroupNames, Region: g.Region,
		VpcNames: g.VPCNames, SubnetNames: g.SubnetNames,
	}
	for _, l := range g.Labels {
		pb.Labels = append(pb.Labels, &eventpb.GroupLabel{Key: l.Key, Value: l.Value})
	}
	return &eventpb.Peer{Peer: &eventpb.Peer_AwsGroup{AwsGroup: pb}}
}

// groupLabels returns the labels of a mapping, sorted by key.
func groupLabels(v *value) (out []*eventpb.GroupLabel) {
	for _, f := range v.fields {
		label := &eventpb.GroupLabel{Key: f.key}
		if f.val.kind != kindNull {
			label.Value = f.val.text
		}
		out = append(out, label)
	}
	slices.SortFunc(out, func(a, b *eventpb.GroupLabel) int { return strings.Compare(a.Key, b.Key) })
	return out
}

// GroupFromPB is the inverse of Group.PB.
func GroupFromPB(pb *eventpb.Peer) (*Group, error) {
	p, err := compilePeer(pb)
	if err == nil && p.Group == nil {
		err = fmt.Errorf("%w: the peer is no group", ErrInvalid)
	}
	return p.Group, err
}

// String is the canonical text: equal groups have equal texts.
func (g *Group) String() string {
	if g.File != "" {
		return "file:" + g.File
	}
	var parts []string
	for _, l := range g.Labels {
		parts = append(parts, "label "+strconv.Quote(l.Key)+"="+strconv.Quote(l.Value))
	}
	for _, id := range g.SecurityGroupIDs {
		parts = append(parts, "id "+strconv.Quote(id))
	}
	for _, name := range g.SecurityGroupNames {
		parts = append(parts, "name "+strconv.Quote(name))
	}
	if g.Region != "" {
		parts = append(parts, "region "+strconv.Quote(g.Region))
	}
	for _, name := range g.VPCNames {
		parts = append(parts, "vpc "+strconv.Quote(name))
	}
	for _, name := range g.SubnetNames {
		parts = append(parts, "subnet "+strconv.Quote(name))
	}
	return "aws:" + strings.Join(parts, ",")
}

var (
	groupSchema     = schema{fields: []string{"aws", "file"}}
	awsGroupSchema  = schema{fields: []string{"labels", "securityGroupsIds", "securityGroupsNames", "region", "vpcNames", "subnetNames"}}
	fileGroupSchema = schema{fields: []string{"name"}}
)

// groupPeer reads an item of toGroups or fromGroups. An item without a provider selects
// nobody.
func (w *walker) groupPeer(v *value, path string) *eventpb.Peer {
	o, ok := w.object(v, path, groupSchema)
	if !ok {
		return nil
	}
	aws, p := o.get("aws")
	file, filePath := o.get("file")
	switch {
	case aws == nil && file == nil:
		w.warn(v.line, path, "names no provider, so it selects nobody", "write aws: with the group, or remove the entry")
		return nil
	case aws != nil && file != nil:
		w.invalid(v.line, path, "names two providers", "write one entry for each")
		return nil
	case file != nil:
		if o, ok = w.object(file, filePath, fileGroupSchema); !ok {
			return nil
		}
		pb := &eventpb.Peer{Peer: &eventpb.Peer_FileGroup{FileGroup: &eventpb.FileGroup{Name: w.requiredString(o, "name")}}}
		if _, err := compilePeer(pb); err != nil {
			w.invalid(file.line, filePath, trimErrInvalid(err), "")
			return nil
		}
		return pb
	}
	if o, ok = w.object(aws, p, awsGroupSchema); !ok {
		return nil
	}
	pb := &eventpb.AwsGroup{
		SecurityGroupIds:   w.groupTerms(o, "securityGroupsIds"),
		SecurityGroupNames: w.groupTerms(o, "securityGroupsNames"),
		VpcNames:           w.groupTerms(o, "vpcNames"),
		SubnetNames:        w.groupTerms(o, "subnetNames"),
	}
	if labels, p := o.get("labels"); labels != nil {
		w.stringMap(labels, p)
		pb.Labels = groupLabels(labels)
	}
	if region, p := o.get("region"); region != nil {
		pb.Region, _ = w.str(region, p)
	}
	if _, err := compileGroup(pb); err != nil {
		w.invalid(aws.line, p, trimErrInvalid(err), "")
		return nil
	}
	return &eventpb.Peer{Peer: &eventpb.Peer_AwsGroup{AwsGroup: pb}}
}

// groupTerms returns the strings of a list, sorted.
func (w *walker) groupTerms(o object, field string) []string {
	list, path := o.get(field)
	if list == nil {
		return nil
	}
	var out []string
	for i, item := range w.list(list, path, maxGroupTerms) {
		if s, ok := w.str(item, indexPath(path, i)); ok {
			out = append(out, s)
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}
