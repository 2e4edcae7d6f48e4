//! The subset of etcd's protobuf messages that the client uses, declared here to avoid `protoc`.
//!
//! Field numbers follow `rpc.proto`, `kv.proto` and `v3lock.proto` in
//! <https://github.com/etcd-io/etcd>. A `oneof` is declared as optional fields, and `bytes` that we
//! send as `string`; the encoding is the same.

/// A request message, with its gRPC method.
pub(super) trait Rpc: prost::Message + 'static {
    const PATH: &'static str;
    type Response: prost::Message + Default + 'static;
}

macro_rules! messages {
    ($($name:ident { $(#[$meta:meta] $field:ident: $type:ty,)* })*) => {$(
        #[derive(Clone, PartialEq, prost::Message)]
        pub(super) struct $name { $(#[$meta] pub(super) $field: $type,)* }
    )*};
}

macro_rules! methods {
    ($($path:literal: $request:ty => $response:ty,)*) => {$(
        impl Rpc for $request {
            const PATH: &'static str = $path;
            type Response = $response;
        }
    )*};
}

methods! {
    "/etcdserverpb.KV/Range": Range => RangeResponse,
    "/etcdserverpb.KV/Put": Put => (),
    "/etcdserverpb.KV/DeleteRange": Delete => (),
    "/etcdserverpb.KV/Txn": Txn => TxnResponse,
    "/etcdserverpb.Watch/Watch": Watch => WatchResponse,
    "/etcdserverpb.Lease/LeaseGrant": GrantLease => Lease,
    "/etcdserverpb.Lease/LeaseRevoke": RevokeLease => (),
    "/etcdserverpb.Lease/LeaseKeepAlive": KeepAlive => Lease,
    "/etcdserverpb.Maintenance/Status": Status => StatusResponse,
    "/etcdserverpb.Auth/Authenticate": Authenticate => AuthenticateResponse,
    "/v3lockpb.Lock/Lock": Lock => LockResponse,
}

messages! {
    Header {
        #[prost(uint64, tag = "2")] member_id: u64,
        #[prost(int64, tag = "3")] revision: i64,
    }
    KeyValue {
        #[prost(string, tag = "1")] key: String,
        #[prost(int64, tag = "3")] mod_revision: i64,
        #[prost(bytes = "vec", tag = "5")] value: Vec<u8>,
    }
    Range {
        #[prost(string, tag = "1")] key: String,
        #[prost(string, tag = "2")] range_end: String,
        #[prost(int64, tag = "3")] limit: i64,
        #[prost(bool, tag = "7")] serializable: bool,
    }
    RangeResponse { #[prost(message, repeated, tag = "2")] kvs: Vec<KeyValue>, }
    Put {
        #[prost(string, tag = "1")] key: String,
        #[prost(string, tag = "2")] value: String,
        #[prost(int64, tag = "3")] lease: i64,
    }
    Delete { #[prost(string, tag = "1")] key: String, }
    Compare {
        #[prost(int32, tag = "1")] result: i32,
        #[prost(int32, tag = "2")] target: i32,
        #[prost(string, tag = "3")] key: String,
        #[prost(int64, optional, tag = "6")] mod_revision: Option<i64>,
        #[prost(string, optional, tag = "7")] value: Option<String>,
    }
    RequestOp {
        #[prost(message, optional, tag = "1")] range: Option<Range>,
        #[prost(message, optional, tag = "2")] put: Option<Put>,
        #[prost(message, optional, tag = "3")] delete: Option<Delete>,
    }
    ResponseOp { #[prost(message, required, tag = "1")] range: RangeResponse, }
    Txn {
        #[prost(message, repeated, tag = "1")] compare: Vec<Compare>,
        #[prost(message, repeated, tag = "2")] success: Vec<RequestOp>,
        #[prost(message, repeated, tag = "3")] failure: Vec<RequestOp>,
    }
    TxnResponse {
        #[prost(message, required, tag = "1")] header: Header,
        #[prost(bool, tag = "2")] succeeded: bool,
        #[prost(message, repeated, tag = "3")] responses: Vec<ResponseOp>,
    }
    Watch { #[prost(message, required, tag = "1")] create: CreateWatch, }
    CreateWatch {
        #[prost(string, tag = "1")] key: String,
        #[prost(int64, tag = "3")] start_revision: i64,
    }
    WatchResponse {
        #[prost(bool, tag = "4")] canceled: bool,
        #[prost(int64, tag = "5")] compact_revision: i64,
        #[prost(string, tag = "6")] cancel_reason: String,
        #[prost(message, repeated, tag = "11")] events: Vec<Event>,
    }
    Event {
        // An enum of PUT = 0 and DELETE = 1.
        #[prost(bool, tag = "1")] is_delete: bool,
        #[prost(message, required, tag = "2")] kv: KeyValue,
    }
    GrantLease { #[prost(int64, tag = "1")] ttl_seconds: i64, }
    RevokeLease { #[prost(int64, tag = "1")] id: i64, }
    KeepAlive { #[prost(int64, tag = "1")] id: i64, }
    Lease {
        #[prost(int64, tag = "2")] id: i64,
        #[prost(int64, tag = "3")] ttl_seconds: i64,
    }
    Status {}
    StatusResponse {
        #[prost(message, required, tag = "1")] header: Header,
        #[prost(uint64, tag = "4")] leader: u64,
        #[prost(uint64, tag = "6")] raft_term: u64,
    }
    Authenticate {
        #[prost(string, tag = "1")] name: String,
        #[prost(string, tag = "2")] password: String,
    }
    AuthenticateResponse { #[prost(string, tag = "2")] token: String, }
    Lock {
        #[prost(string, tag = "1")] name: String,
        #[prost(int64, tag = "2")] lease: i64,
    }
    LockResponse { #[prost(string, tag = "2")] key: String, }
}

impl Compare {
    const GREATER: i32 = 1;
    const MOD: i32 = 2;
    const VALUE: i32 = 3;

    /// True if the key was last written at `revision`, or for 0, if it does not exist.
    pub(super) fn revision_is(key: &str, revision: i64) -> Self {
        Self { target: Self::MOD, key: key.into(), mod_revision: Some(revision), ..Self::default() }
    }

    pub(super) fn value_is(key: &str, value: String) -> Self {
        Self { target: Self::VALUE, key: key.into(), value: Some(value), ..Self::default() }
    }

    /// True if the key exists and its value sorts after `value`.
    pub(super) fn value_exceeds(key: &str, value: String) -> Self {
        Self { result: Self::GREATER, ..Self::value_is(key, value) }
    }
}

impl Txn {
    pub(super) fn when(condition: Compare, then: RequestOp) -> Self {
        Self { compare: vec![condition], success: vec![then], failure: Vec::new() }
    }
}

impl From<Put> for RequestOp {
    fn from(put: Put) -> Self {
        Self { put: Some(put), ..Self::default() }
    }
}
