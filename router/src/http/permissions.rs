//! The permission that each route requires when authentication is enabled. Unlisted routes require
//! the operate permission, so a new route is restricted by default.

use http::Method;
use platbook_server::{Permission, RequiredAccess};

/// Returns the access that a request requires.
pub(crate) fn needs(method: &Method, path: &str) -> RequiredAccess {
    let parts: Vec<&str> = path.split('/').skip(1).collect();
    let is_read = matches!(*method, Method::GET | Method::HEAD);
    let permission = match (parts.as_slice(), method) {
        (["healthz" | "readyz"] | ["v1", "version"], _) if is_read => {
            return RequiredAccess::Nothing;
        }
        (["metrics"] | ["v1", "openapi.json"], _) if is_read => return RequiredAccess::Identity,
        // Both consumers and feeds wait for a restore, so the handler checks the caller.
        (["v1", "restore"], &Method::GET) => return RequiredAccess::Identity,
        // These admit an operator or the group's owner, so their handlers check the caller.
        (["v1", "groups", _, "seek"], &Method::POST) | (["v1", "groups", _], &Method::DELETE) => {
            return RequiredAccess::Identity;
        }
        (["v1", "zips", _, "listings"] | ["v1", "listings"] | ["v1", "listings", _], _)
            if is_read =>
        {
            Permission::Browse
        }
        (["v1", "listings" | "ingest"], &Method::POST)
        | (["v1", "listings", _], &Method::PUT | &Method::DELETE)
        | (["v1", "restore", "begin" | "batch" | "finish"], &Method::POST)
        | (["v1", "checkpoints"], &Method::GET)
        | (["v1", "checkpoints", _], &Method::GET | &Method::PUT | &Method::DELETE)
        | (["v1", "quarantine"], &Method::POST) => Permission::Write,
        (["v1", "export" | "cluster"] | ["v1", "cluster", "plan"], _) if is_read => {
            Permission::Follow
        }
        (["v1", "changes"], &Method::GET | &Method::POST)
        | (["v1", "backup", "ordering"], &Method::POST)
        | (["v1", "groups"], &Method::GET)
        | (["v1", "groups", _], &Method::GET | &Method::POST)
        | (["v1", "groups", _, "changes"], &Method::GET | &Method::POST)
        | (["v1", "groups", _, "ack"], &Method::POST)
        | (["v1", "groups", _, "members", _], &Method::POST | &Method::DELETE) => {
            Permission::Follow
        }
        (_, _) => Permission::Operate,
    };
    RequiredAccess::Permission(permission)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_route_requires_its_documented_permission() {
        use Permission::{Browse, Follow, Operate, Write};
        let rows: [(&str, &str, Permission); 34] = [
            ("GET", "/v1/zips/98103/listings", Browse),
            ("HEAD", "/v1/listings/7", Browse),
            ("GET", "/v1/listings", Browse),
            ("POST", "/v1/listings", Write),
            ("POST", "/v1/ingest", Write),
            ("PUT", "/v1/listings/7", Write),
            ("DELETE", "/v1/listings/7", Write),
            ("POST", "/v1/quarantine", Write),
            ("GET", "/v1/checkpoints", Write),
            ("PUT", "/v1/checkpoints/c", Write),
            ("GET", "/v1/changes", Follow),
            ("POST", "/v1/changes", Follow),
            ("POST", "/v1/backup/ordering", Follow),
            ("POST", "/v1/restore/finish", Write),
            ("POST", "/v1/restore/begin", Write),
            ("GET", "/v1/export", Follow),
            ("GET", "/v1/cluster", Follow),
            ("POST", "/v1/groups/a", Follow),
            ("GET", "/v1/groups/a/changes", Follow),
            ("POST", "/v1/groups/a/ack", Follow),
            ("DELETE", "/v1/groups/a/members/m", Follow),
            ("POST", "/v1/groups/a/owner", Operate),
            ("POST", "/v1/groups/a/pause", Operate),
            ("GET", "/v1/quarantine", Operate),
            ("POST", "/v1/quarantine/m/retry", Operate),
            ("GET", "/v1/suspects", Operate),
            ("POST", "/v1/cluster/transfer-leader", Operate),
            ("POST", "/v1/cluster/finish-upgrade", Operate),
            ("POST", "/v1/cluster/remove", Operate),
            ("POST", "/v1/cluster/split", Operate),
            ("GET", "/v1/cluster/plan", Follow),
            ("GET", "/v2/anything", Operate),
            ("GET", "//v1/listings", Operate),
            ("GET", "/v1/listings/", Browse),
        ];
        for (method, path, wanted) in rows {
            let method = method.parse().expect("a method");
            assert_eq!(needs(&method, path), RequiredAccess::Permission(wanted), "{method} {path}");
        }
        assert_eq!(needs(&Method::GET, "/healthz"), RequiredAccess::Nothing);
        assert_eq!(needs(&Method::GET, "/v1/restore"), RequiredAccess::Identity);
        assert_eq!(needs(&Method::GET, "/metrics"), RequiredAccess::Identity);
        assert_eq!(needs(&Method::POST, "/v1/groups/a/seek"), RequiredAccess::Identity);
        assert_eq!(needs(&Method::DELETE, "/v1/groups/a"), RequiredAccess::Identity);
    }
}
