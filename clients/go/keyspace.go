// The keys of a keyspace.

package quorate

import (
	"bytes"
	"cmp"
	"context"
	"iter"
	"strconv"
	"time"
)

const pageKeys = 1000

// Keyspace is a handle for one keyspace.
type Keyspace struct {
	client *Client
	name   string
	fence  *string
	queue  *queue
}

// Name returns the keyspace's name.
func (k *Keyspace) Name() string { return k.name }

// Fenced returns a handle whose writes fail with [ErrFenced] once the lock with this fence is lost.
func (k *Keyspace) Fenced(fence string) *Keyspace {
	return &Keyspace{k.client, k.name, &fence, k.queue}
}

func (k *Keyspace) unfenced() *Keyspace { return k.client.Keyspace(k.name) }

// Item is a key with its value.
type Item struct {
	Key            string
	Value          []byte
	CreateRevision int64
	// ModRevision is the revision of the last change, for IfRevision and Unchanged.
	ModRevision int64
	Version     int64
}

type wireItem struct {
	Key            []byte `json:"key_base64"`
	Value          []byte `json:"value_base64"`
	CreateRevision int64  `json:"create_revision"`
	ModRevision    int64  `json:"mod_revision"`
	Version        int64
}

func (w wireItem) decode() Item {
	return Item{string(w.Key), w.Value, w.CreateRevision, w.ModRevision, w.Version}
}

// Entry is the result of a get. A missing key has the revisions 0, and a receipt too.
type Entry struct {
	Item
	Exists  bool
	Receipt Receipt
}

// Get reads a key. A missing key is no error: check [Entry.Exists].
func (k *Keyspace) Get(ctx context.Context, key string, options ...GetOption) (Entry, error) {
	got, err := with(k.request(read, "GET", "keys", key), options).send(ctx, nil)
	if receipt, ok := receiptOfAbsence(err); ok {
		return Entry{Key: key, Receipt: receipt}, nil
	}
	if err != nil {
		return Entry{}, err
	}
	number := func(name string) int64 {
		n, failure := strconv.ParseInt(got.header.Get("Quorate-"+name), 10, 64)
		if failure != nil {
			err = undecodable(failure, NotApplied)
		}
		return n
	}
	item := Item{key, got.body, number("Create-Revision"), number("Mod-Revision"), number("Version")}
	return Entry{item, true, got.receipt}, err
}

// Expiry returns the time at which a key ends, by the cluster's clocks. It is zero for a missing or lasting key.
func (k *Keyspace) Expiry(ctx context.Context, key string, level ...Level) (time.Time, error) {
	var wire struct {
		ExpiresMs *int64 `json:"expires_ms"`
	}
	_, err := with(k.request(read, "GET", "values", key).param("part", "expiry"), level).send(ctx, &wire)
	if err != nil && !hasCode(err, ErrKeyNotFound) {
		return time.Time{}, err
	}
	if wire.ExpiresMs == nil {
		return time.Time{}, nil
	}
	return time.UnixMilli(*wire.ExpiresMs), nil
}

func receiptOfAbsence(err error) (Receipt, bool) {
	if e := asError(err); e != nil && e.Code == ErrKeyNotFound && e.Receipt != nil {
		return *e.Receipt, true
	}
	return Receipt{}, false
}

// Written is the result of a put.
type Written struct {
	// Revision is 0 if the write was acknowledged before its commit.
	Revision int64
	Receipt  Receipt
}

// Put sets a key.
func (k *Keyspace) Put(ctx context.Context, key string, value []byte, options ...PutOption) (Written, error) {
	r := with(k.request(write, "PUT", "keys", key), options)
	// An abandoned attempt can still read the body after this call has returned.
	r.body = bytes.Clone(value)
	r.limitBody(valueBytesMax)
	var written Written
	_, err := r.send(ctx, &written)
	return written, err
}

// Deleted is the result of a delete. Only the receipt is known if the delete was acknowledged before its commit.
type Deleted struct {
	Revision int64
	Existed  bool
	Receipt  Receipt
}

// Delete removes a key. A missing key is no error.
func (k *Keyspace) Delete(ctx context.Context, key string, options ...KeyOption) (Deleted, error) {
	r := with(k.request(write, "DELETE", "keys", key), options)
	if r.header.Get("If-None-Match") != "" {
		r.reject(invalid("a delete with IfRevision(0) has no effect", "pass the key's ModRevision"))
	}
	var deleted Deleted
	_, err := r.send(ctx, &deleted)
	return deleted, err
}

// Position has one revision for each shard that a list or a watch covers.
type Position string

// ListOptions selects keys. The zero value selects all keys.
type ListOptions struct {
	Prefix string
	// Start is the lowest key, and End is the key after the highest, in both directions.
	Start, End string
	// Limit is the number of keys on a page. The default is 1000, and more take several requests.
	Limit    int
	KeysOnly bool
	Read     Level
	// Cursor is the previous page's Next.
	Cursor string
	// At is the first page's Position, so that all pages show one state.
	At Position
	// By default, a strong list's position is one instant also for later pages. That can pause writes briefly.
	NoSnapshot bool
	// Descending begins at the highest key.
	Descending bool
}

// Page has keys in their order.
type Page struct {
	Items []Item
	// Next is the cursor of the next page, or empty. A short page need not be the last.
	Next string
	// A watch after Position misses and repeats nothing. Leaderless and degraded pages have none.
	Position Position
	Receipt  Receipt
}

// List returns one page of keys. [Keyspace.Scan] returns all keys.
func (k *Keyspace) List(ctx context.Context, o ListOptions) (Page, error) {
	limit := o.Limit
	if limit <= pageKeys {
		page, _, err := k.list(ctx, o, "")
		return page, err
	}
	ctx, cancel := withDefaultTimeout(ctx, k.client.timeout)
	defer cancel()
	o.Limit = pageKeys
	page, _, err := k.list(ctx, o, "")
	for err == nil && page.Next != "" && len(page.Items) < limit {
		o.Limit, o.Cursor, o.At = min(pageKeys, limit-len(page.Items)), page.Next, page.Position
		var more Page
		if more, _, err = k.list(ctx, o, ""); err != nil {
			return Page{}, err
		}
		page.Items, page.Next = append(page.Items, more.Items...), more.Next
	}
	return page, err
}

// list also continues a digest of the earlier pages, unless that is empty, or the cluster has no digests.
func (k *Keyspace) list(ctx context.Context, o ListOptions, digest string) (Page, string, error) {
	r := k.request(read, "GET", "keys").param("limit", cmp.Or(o.Limit, pageKeys)).param("values", !o.KeysOnly)
	r.optional("prefix", o.Prefix).optional("start", o.Start).optional("end", o.End)
	r.optional("read", string(o.Read)).optional("cursor", o.Cursor).optional("at", string(o.At))
	r.param("snapshot", !o.NoSnapshot)
	if o.Descending {
		r.param("descending", true)
	}
	if digest != "" {
		r.header.Set("Quorate-Digest", digest)
	}
	var wire struct {
		Items        []wireItem
		Next, Digest string
		Position     Position
	}
	got, err := r.send(ctx, &wire)
	return Page{convert(wire.Items, wireItem.decode), wire.Next, wire.Position, got.receipt}, wire.Digest, err
}

// Pages yields all pages, at the first page's position. It ends with [ErrCompacted] if that history is removed.
func (k *Keyspace) Pages(ctx context.Context, options ListOptions) iter.Seq2[Page, error] {
	return func(yield func(Page, error) bool) {
		for next := options; ; {
			page, err := k.List(ctx, next)
			if !yield(page, err) || err != nil || page.Next == "" {
				return
			}
			next.Cursor, next.At = page.Next, cmp.Or(next.At, page.Position)
		}
	}
}

// Scan yields keys in their order. A strong scan shows one instant, or fails. An error is the last element.
func (k *Keyspace) Scan(ctx context.Context, options ListOptions) iter.Seq2[Item, error] {
	return func(yield func(Item, error) bool) {
		for page, err := range k.Pages(ctx, options) {
			if err != nil {
				yield(Item{}, err)
				return
			}
			for _, item := range page.Items {
				if !yield(item, nil) {
					return
				}
			}
		}
	}
}
