package releases

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"

	"github.com/klauspost/compress/zstd"
	"go.etcd.io/bbolt"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/varve-net/varve/internal/flows/flowpb"
	"github.com/varve-net/varve/internal/x/frame"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/history"
	"github.com/varve-net/varve/log/witness"
)

// reader collects the traits of one store. It has its own copy of the released layouts, because today's readers
// accept all that today's writers write. Its methods panic if a file has another layout.
type reader struct {
	cluster *mixedCluster
	store   string
	found   traits
}

func (r *reader) note(format string, args ...any) {
	r.found[r.store+": "+fmt.Sprintf(format, args...)] = true
}

// file reads one file. A panic becomes a trait.
func (r *reader) file(read func(*reader, []byte), b []byte) {
	defer func() {
		if err := recover(); err != nil {
			r.note("unreadable with the released layout: %v", err)
		}
	}()
	read(r, b)
}

func orPanic(err error) {
	if err != nil {
		panic(err)
	}
}

func u32(b []byte) int { return int(binary.LittleEndian.Uint32(b)) }

// text reads a file that matches an expression.
func text(expression string) func(*reader, []byte) {
	return func(r *reader, b []byte) {
		if expression != "" {
			r.note("text `%s`", expression)
		}
		if !regexp.MustCompile(`^(` + expression + `)$`).Match(b) {
			panic(fmt.Errorf("%.60q", b))
		}
	}
}

// records reads records of one size, which end with their CRC.
func records(size int) func(*reader, []byte) {
	return func(r *reader, b []byte) {
		r.note("records of %d bytes", size)
		for ; len(b) > 0; b = b[size:] {
			if int(frame.Checksum(b[:size-4])) != u32(b[size-4:]) {
				panic(errors.New("wrong CRC"))
			}
		}
	}
}

func compressed(read func(*reader, []byte)) func(*reader, []byte) {
	return func(r *reader, b []byte) { read(r, decompress(b)) }
}

func decompress(b []byte) []byte {
	raw, err := zstd.DecodeTo(nil, b)
	orPanic(err)
	return raw
}

// bodies returns the bodies of frames. Zeros may follow the last one.
func bodies(format frame.Format, b []byte) (all [][]byte) {
	for len(bytes.TrimLeft(b, "\x00")) > 0 {
		whole := format.Cut(b)
		if whole == nil || format.Check(whole) != "" {
			panic(errors.New("not a frame"))
		}
		all = append(all, whole[frame.Header:format.Size(whole)])
		b = b[len(whole):]
	}
	return all
}

// message decodes a message, and notes its fields and enum values as protobuf.txt names them.
func (r *reader) message(b []byte, m proto.Message) {
	orPanic(proto.Unmarshal(b, m))
	orPanic(protorange.Range(m.ProtoReflect(), func(p protopath.Values) error {
		last := p.Index(-1)
		field := last.Step.FieldDescriptor()
		switch last.Step.Kind() {
		case protopath.UnknownAccessStep:
			return fmt.Errorf("unknown field in %s", p.Path)
		case protopath.FieldAccessStep:
			r.note("proto %s", field.FullName())
		case protopath.ListIndexStep:
			field = p.Index(-2).Step.FieldDescriptor()
		}
		number, ok := last.Value.Interface().(protoreflect.EnumNumber)
		if ok {
			r.note("proto %s.%s", field.Enum().FullName(), field.Enum().Values().ByNumber(number).Name())
		}
		return nil
	}))
}

func (r *reader) event(b []byte) { r.message(b, new(eventpb.Event)) }

func (r *reader) header(b []byte) { r.note("magic %q version %d", b[:8], u32(b[8:])) }

// wal reads the format of log/raftlog/wal/doc.go.
func (r *reader) wal(b []byte) {
	r.header(b)
	format := frame.Format{CRCFirst: true, Fixed: 16, Padded: true, Seed: frame.Checksum(b[24:32])}
	for _, body := range bodies(format, b[64:]) {
		r.note("frame kind %d", u32(body[12:]))
		for entry := body[16:]; len(entry) > 0; {
			data := entry[28:][:u32(entry[20:])]
			extensions := u32(entry[24:])
			if u32(entry[16:]) == 0 { // raft.LogCommand
				r.note("batch version %d, %d bytes of extensions", data[0], extensions)
				events, _, err := log.DecodeBatch(data)
				orPanic(err)
				for _, e := range events {
					r.event(e)
				}
			}
			entry = entry[28+len(data)+extensions:]
		}
	}
}

func (r *reader) bolt(b []byte) {
	r.note("bbolt version %d", u32(b[20:]))
	path := filepath.Join(r.cluster.TempDir(), "raft.db")
	orPanic(os.WriteFile(path, b, 0o600))
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{ReadOnly: true})
	orPanic(err)
	defer db.Close()
	orPanic(db.View(func(tx *bbolt.Tx) error {
		return tx.ForEach(func(name []byte, bucket *bbolt.Bucket) error {
			return bucket.ForEach(func(key, _ []byte) error {
				r.note("bucket %q has %q", name, key)
				return nil
			})
		})
	}))
}

// snapshot reads the format of fsm/snapshot.go.
func (r *reader) snapshot(b []byte) {
	r.note("magic %q", b[:8])
	header := new(eventpb.SnapshotHeader)
	var next proto.Message = header
	for b = b[8:]; b[0] != 0; next = new(eventpb.SnapshotRecord) {
		size, n := binary.Uvarint(b)
		b = b[n+4:]
		r.message(b[:size], next)
		b = b[size:]
	}
	r.note("format %d, %d bytes at the end", header.Format, len(b))
}

// history reads the formats of log/history/format.go and block.go.
func (r *reader) history(b []byte) {
	r.header(b)
	if u32(b[8:]) == 1 {
		for _, body := range bodies(frame.Plain, b[64:]) {
			r.event(body[21+u32(body[17:]) : len(body)-32])
		}
		return
	}
	var state []byte
	for b = b[64:]; len(b) > 0; {
		payload := b[112:][:u32(b[96:])]
		kind := u32(b[4:])
		r.note("block %q kind %d", b[:4], kind)
		switch kind {
		case 1:
			all, _, err := history.DecodeBlock(b)
			orPanic(err)
			for _, record := range all {
				r.event(record.Event)
			}
		case 2:
			state = append(state, decompress(payload)...)
		case 3:
			r.message(decompress(payload), new(eventpb.ArchiveHeader))
		}
		b = b[112+len(payload):]
	}
	if state != nil {
		r.snapshot(state)
	}
}

// archived reads the format of internal/archive/object.go.
func (r *reader) archived(b []byte) {
	header, b, _ := bytes.Cut(b, []byte("\n"))
	r.json(header)
	for len(b) > 0 {
		for _, field := range []protowire.Type{protowire.VarintType, protowire.VarintType, protowire.BytesType} { // time, outcome, reason
			b = b[protowire.ConsumeFieldValue(0, field, b):]
		}
		event, n := protowire.ConsumeBytes(b)
		r.event(event)
		b = b[n:]
	}
}

// journal reads the format of log/journal/segment.go.
func (r *reader) journal(b []byte) {
	r.note("magic %q", b[:16])
	for _, body := range bodies(frame.Format{BodyOnly: true, Fixed: 12}, b[16:]) {
		r.event(body[12:])
	}
}

// flows reads the format of internal/flows/block.go.
func (r *reader) flows(b []byte) {
	r.header(b)
	for _, body := range bodies(frame.Plain, b[16:]) {
		block := new(flowpb.Block)
		r.message(body, block)
		if packed := block.Packed; len(packed) > 0 {
			r.message(decompress(packed), block)
		}
		for _, f := range block.Flows {
			r.note("verdict %d", f.Verdict)
			r.note("direction %d", f.Direction)
		}
	}
}

// heads reads signed heads. A release cannot verify a head that has more tables than its own state.
func (r *reader) heads(b []byte) {
	for _, word := range strings.Fields(string(b)) {
		head, err := witness.Parse(word)
		orPanic(err)
		r.note("%s with %d tables", word[:10], len(head.Tables))
		signed := new(eventpb.SignedHead)
		r.message(head.Encode(), signed)
		r.message(signed.Head, new(eventpb.Head))
	}
}

func (r *reader) pem(b []byte) {
	for len(b) > 0 {
		block, rest := pem.Decode(b)
		r.note("PEM %s", block.Type)
		b = rest
	}
}

func (r *reader) rules(b []byte) {
	header, body, _ := bytes.Cut(b, []byte("\n"))
	text(`varve-dns-rules 1 crc32c=\w{8}`)(r, header)
	r.json(body)
}

func (r *reader) json(b []byte) {
	for decoder := json.NewDecoder(bytes.NewReader(b)); decoder.More(); {
		var value any
		orPanic(decoder.Decode(&value))
		r.note("JSON %T", value)
		r.keys(value)
	}
}

// upgradeMark reads upgrade.json. Only its keys count: its "version" is that of the binary, not that of the format.
func (r *reader) upgradeMark(b []byte) {
	var mark map[string]any
	orPanic(json.Unmarshal(b, &mark))
	for key := range mark {
		r.note("key %s", key)
	}
}

func (r *reader) keys(value any) {
	switch value := value.(type) {
	case []any:
		for _, item := range value {
			r.keys(item)
		}
	case map[string]any:
		for key, item := range value {
			if strings.EqualFold(key, "version") {
				r.note("version %v", item)
			}
			if !strings.Contains(key, "/") { // the paths of pins and sysctls are data
				r.note("key %s", key)
			}
			r.keys(item)
		}
	}
}

// inspect visits the syntax of a package, without its tests.
func (r *reader) inspect(dir string, visit func(ast.Node)) {
	files, err := os.ReadDir(dir)
	r.cluster.Must(err)
	for _, f := range files {
		if strings.HasSuffix(f.Name(), ".go") && !strings.HasSuffix(f.Name(), "_test.go") {
			file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(dir, f.Name()), nil, parser.SkipObjectResolution)
			r.cluster.Must(err)
			for node := range ast.Preorder(file) {
				visit(node)
			}
		}
	}
}

// goType notes the JSON keys of a type, and of the types of its package that it uses. No scenario writes all of them.
func (r *reader) goType(source, goType string) {
	dir, name, _ := strings.Cut(goType, ".")
	unvisited := map[string]ast.Expr{}
	r.inspect(filepath.Join(source, dir), func(node ast.Node) {
		if spec, ok := node.(*ast.TypeSpec); ok {
			unvisited[spec.Name.Name] = spec.Type
		}
	})
	if unvisited[name] == nil {
		r.cluster.Fatalf(`there is no type %s; correct its name in "stores"`, goType)
	}
	var visit func(ast.Node) bool
	visit = func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.SelectorExpr:
			return false
		case *ast.Ident:
			if used, ok := unvisited[node.Name]; ok {
				delete(unvisited, node.Name)
				ast.Inspect(used, visit)
			}
		case *ast.Field:
			r.field(node)
			ast.Inspect(node.Type, visit)
			return false
		}
		return true
	}
	visit(ast.NewIdent(name))
}

func (r *reader) field(f *ast.Field) {
	key := ""
	if f.Tag != nil {
		key, _, _ = strings.Cut(reflect.StructTag(strings.Trim(f.Tag.Value, "`")).Get("json"), ",")
	}
	for _, name := range f.Names {
		if name.IsExported() && key != "-" {
			r.note("declared key %s", cmp.Or(key, name.Name))
		}
	}
}

// ownedNames notes the words in the file names that package owned lists. No scenario writes all of these files.
func (r *reader) ownedNames(source string) {
	words := regexp.MustCompile(`[a-zA-Z][\w-]{2,}`)
	r.inspect(filepath.Join(source, "internal/x/owned"), func(node ast.Node) {
		if literal, ok := node.(*ast.BasicLit); ok && literal.Value[0] == '`' {
			for _, word := range words.FindAllString(literal.Value, -1) {
				r.note("word %s", word)
			}
		}
	})
}
