package input

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/encoding/unicode/utf32"
	"golang.org/x/text/transform"
)

const byteOrderMark = "\ufeff"

// ReadFile returns the [Text] of a file of at most [MaxBytes]. Errors name the file; a problem with its content is
// an [Error].
func ReadFile(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return Read(path, f)
}

// Read is like [ReadFile], for a stream with a name.
func Read(name string, r io.Reader) ([]byte, error) {
	data, err := ReadBytes(r, MaxBytes)
	if err == nil {
		data, err = Text(data)
	}
	if e, ok := errors.AsType[*Error](err); ok {
		return nil, e.In(name)
	}
	return data, err
}

// ReadBytes reads r to its end, and converts nothing. It returns an [Error] as soon as it knows that r has more than
// limit bytes.
func ReadBytes(r io.Reader, limit int) ([]byte, error) {
	if f, ok := r.(*os.File); ok {
		if info, err := f.Stat(); err == nil && info.Mode().IsRegular() && info.Size() > int64(limit) {
			return nil, tooLarge(limit)
		}
	}
	data, err := io.ReadAll(io.LimitReader(r, int64(limit)+1))
	if len(data) > limit {
		return nil, tooLarge(limit)
	}
	return data, err
}

// Stream converts UTF-16 to UTF-8 while it is read, and removes a byte order mark. It is for files of any length
// that are read line by line.
func Stream(r io.Reader) io.Reader {
	return fullReader{transform.NewReader(r, unicode.BOMOverride(transform.Nop))}
}

// fullReader fills the whole buffer. A [bufio.Scanner] searches a long line again after each read.
type fullReader struct{ from io.Reader }

func (f fullReader) Read(p []byte) (n int, err error) {
	for n < len(p) && err == nil {
		var more int
		more, err = f.from.Read(p[n:])
		n += more
	}
	return n, err
}

// Text converts UTF-16 and UTF-32 to UTF-8, and removes byte order marks. Lines keep their numbers.
//
// Bytes that are not UTF-8 are taken for Latin-1. In a comment that guess does no harm. Elsewhere Text returns an
// [Error], together with the converted text.
func Text(data []byte) ([]byte, error) {
	if e, unit := wideEncoding(data); e != nil {
		text, err := e.NewDecoder().Bytes(data)
		if err != nil || len(data)%unit != 0 {
			return text, &Error{Problem: fmt.Sprintf("begins as UTF-%d, but does not end so", 8*unit), Remedy: "save the file as UTF-8"}
		}
		data = text
	}
	data = bytes.TrimPrefix(data, []byte(byteOrderMark))
	if joined := []byte("\n" + byteOrderMark); bytes.Contains(data, joined) { // files that cat has joined
		data = bytes.ReplaceAll(data, joined, []byte("\n"))
	}
	if utf8.Valid(data) {
		return data, nil
	}
	return fromLatin1(data)
}

// wideEncoding recognises UTF-16 and UTF-32 as YAML 1.2 does in section 5.2: by a byte order mark, or by the zeros of
// a first character from ASCII. unit is the size of a code unit in bytes.
func wideEncoding(b []byte) (_ encoding.Encoding, unit int) {
	begins := func(prefix string) bool { return bytes.HasPrefix(b, []byte(prefix)) }
	switch {
	case len(b) < 2:
	case begins("\x00\x00\xfe\xff"):
		return utf32.UTF32(utf32.BigEndian, utf32.IgnoreBOM), 4
	case begins("\xff\xfe\x00\x00"):
		return utf32.UTF32(utf32.LittleEndian, utf32.IgnoreBOM), 4
	case begins("\xfe\xff"), b[0] == 0 && b[1] != 0:
		return unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM), 2
	case begins("\xff\xfe"), b[0] != 0 && b[1] == 0:
		return unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM), 2
	}
	return nil, 0
}

func fromLatin1(data []byte) (text []byte, err error) {
	text = make([]byte, 0, len(data))
	line, comment, previous := 1, false, '\n'
	for len(data) > 0 {
		r, size := utf8.DecodeRune(data)
		switch {
		case r == '\n':
			line, comment = line+1, false
		case r == '#' && isSpace(previous):
			comment = true
		case r == utf8.RuneError && size == 1:
			if !comment && err == nil {
				err = &Error{Line: line, Problem: fmt.Sprintf("the byte %#x is not UTF-8", data[0]), Remedy: "save the file as UTF-8"}
			}
			if data[0] >= 0xa0 { // those below are control characters, which YAML forbids
				r = rune(data[0])
			}
		}
		text, data, previous = utf8.AppendRune(text, r), data[size:], r
	}
	return text, err
}

func isSpace(r rune) bool {
	switch r {
	case ' ', '\t', '\n', '\r':
		return true
	}
	return false
}
