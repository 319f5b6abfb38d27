//! Handles [`UPLOADS_PATH`](tepui_archive::api::UPLOADS_PATH): local files that jobs name as inputs.
//!
//! An upload is a [pack](tepui_archive::pack) among its owner's results, and is kept as long as those.

use super::{Archive, CLUSTER_OWNER, agents::Refusal, require, unavailable};
use crate::api::{context::AppContext, volumes::param};
use axum::response::Response;
use futures_util::TryStreamExt as _;
use http::{Method, StatusCode, request::Parts};
use serde_json::json;
use std::sync::{Arc, atomic::Ordering::Relaxed};
use tepui_archive::{
    Kind,
    api::{MAX_UPLOAD_PARTS, Upload},
    layout,
    pack::{INDEX_EXTENSION, PART_BYTES, PackIndex, part_of},
};
use tepui_archive_store::{Object, StoreError};
use tepui_service::{
    auth::{
        Realm,
        acls::Action,
        teams::{team_of_unix_user, unix_user},
    },
    http::{
        api_error::ApiError,
        body::{self, HttpRejection},
        respond::{self, ResponseOptions},
        routing::RoutedRequest,
        task_output::parse_number,
    },
    security::{
        access::{Authenticator as _, ClientIdentity, authorize, deny},
        audit,
    },
};
use tepui_workload::results::{UPLOAD_PREFIX, check_upload_name};

const MAX_LISTED: usize = 1000;
const MAX_INDEX_BYTES: u64 = 1 << 10;

/// The objects of all versions of an upload.
struct Versions(Vec<Object>);

impl Versions {
    async fn list(archive: &Archive, folder: &str) -> Result<Versions, StoreError> {
        let mut objects: Vec<Object> = archive.store.list(folder).try_collect().await?;
        objects.sort_by(|one, other| one.key.cmp(&other.key));
        Ok(Versions(objects))
    }

    fn indexes(&self) -> impl Iterator<Item = &Object> {
        self.0
            .iter()
            .filter(|object| object.key.ends_with(INDEX_EXTENSION))
    }

    fn current(&self) -> Option<&Object> {
        self.indexes().max_by_key(|index| index.written_at)
    }

    /// Returns the parts of a version, up to the first that is missing.
    fn parts<'a>(&'a self, index: &str) -> impl Iterator<Item = &'a Object> {
        (0..).map_while(move |number| {
            let key = part_of(index, number);
            let place = self
                .0
                .binary_search_by(|object| object.key.cmp(&key))
                .ok()?;
            Some(&self.0[place])
        })
    }

    fn bytes(&self, index: &str) -> u64 {
        self.parts(index).map(|part| part.bytes).sum()
    }
}

/// Returns the key of the index of an upload that a task may read, and the number of its parts.
pub(super) async fn find(
    archive: &Archive,
    task_owner: &str,
    name: &str,
) -> Result<(String, u64), Refusal> {
    let owner = team_of_unix_user(task_owner).map_or(CLUSTER_OWNER, |_| task_owner);
    let versions = Versions::list(archive, &layout::upload(owner, name)).await?;
    let missing = || Refusal::NoUpload(name.to_owned());
    let key = &versions.current().ok_or_else(missing)?.key;
    let index = serde_json::from_slice(&archive.store.get(key, MAX_INDEX_BYTES).await?);
    if !index.is_ok_and(|index: PackIndex| index.bytes == versions.bytes(key)) {
        return Err(missing());
    }
    Ok((key.clone(), versions.parts(key).count() as u64))
}

pub(in crate::api) async fn handle(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let RoutedRequest {
        parts,
        body,
        client,
        ..
    } = request;
    app.redirect_if_follower(&parts).await?;
    let (archive, _slot) = (require(&app)?, app.reader_slot(client.principal.as_ref())?);
    if !matches!(parts.method, Method::PUT | Method::POST | Method::DELETE) {
        respond::check_method(&parts.method, "GET")?;
        let uploads = list(&app, &archive, &client).await.map_err(unavailable)?;
        return Ok(
            ResponseOptions::from_request(&parts).json(json!({"uploads": uploads}).to_string())
        );
    }
    // The route admits readers.
    let client = ClientIdentity::new(
        app.admit(Realm::ReadWrite, &parts.headers)?,
        &parts.extensions,
    );
    let name = param(&parts, "name").unwrap_or_default();
    check_upload_name(&name).map_err(|error| ApiError::bad_request(format!("name: {error}\n")))?;
    let team = app
        .rules()
        .teams()
        .and_then(|teams| teams.team_of_job(&name));
    let owner = team.map_or(CLUSTER_OWNER.to_owned(), unix_user);
    let verb = if parts.method == Method::DELETE {
        "DELETE"
    } else {
        "STORE"
    };
    let operation = format!("{verb} upload {name}");
    authorize(&*app, &client, Action::RunTasks, Some(&owner))
        .map_err(|refusal| deny(&client, &operation, &refusal))?;
    let folder = layout::upload(&owner, &name);
    match parts.method {
        Method::PUT => {
            let content = body::read(&parts.headers, body).await?;
            store_part(&archive, &folder, &parts, content.into()).await?;
            return Ok(respond::empty(StatusCode::OK));
        }
        Method::POST => finish(&archive, &folder, &name, &parts).await?,
        _ => delete(&archive, &folder, &name).await?,
    }
    audit::record(&client, operation, Ok(()));
    Ok(respond::empty(StatusCode::OK))
}

async fn list(
    app: &AppContext,
    archive: &Archive,
    client: &ClientIdentity,
) -> Result<Vec<Upload>, StoreError> {
    let mut uploads = Vec::new();
    for owner in archive.owners(app, client, Kind::Results).await? {
        let own = format!("{}/{}", Kind::Results.name(), layout::escape(&owner));
        let folders = archive.store.folders(&own).await?;
        let names = folders
            .iter()
            .filter_map(|folder| folder.strip_prefix(UPLOAD_PREFIX));
        for name in names.take(MAX_LISTED) {
            let versions = Versions::list(archive, &layout::upload(&owner, name)).await?;
            uploads.extend(versions.current().map(|index| Upload {
                name: name.to_owned(),
                bytes: versions.bytes(&index.key),
                uploaded_at: index.written_at,
            }));
        }
    }
    uploads.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(uploads)
}

/// Returns the key of the index of the version in the query.
fn index_key(folder: &str, request: &Parts) -> Result<String, ApiError> {
    let id = param(request, "id").and_then(|id| uuid::Uuid::parse_str(&id).ok());
    let id = id.ok_or_else(|| ApiError::bad_request("id: expected a UUID\n"))?;
    Ok(format!("{folder}/{}{INDEX_EXTENSION}", id.simple()))
}

async fn store_part(
    archive: &Archive,
    folder: &str,
    request: &Parts,
    content: Vec<u8>,
) -> Result<(), HttpRejection> {
    let number: Option<u64> = parse_number(request.uri.query(), "part")?;
    let number = number.filter(|_| content.len() as u64 <= PART_BYTES);
    let number = number.ok_or_else(|| {
        ApiError::bad_request("expected the query 'part=NUMBER', and up to 8 MiB\n")
    })?;
    let bytes = content.len() as u64;
    if number >= MAX_UPLOAD_PARTS || number * PART_BYTES + bytes > archive.settings.size_bytes() / 2
    {
        let limit = "an upload holds at most 32 GiB, and half of the archive's size; see `tepui archive status`\n";
        return Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, limit).into());
    }
    archive.new_bytes.fetch_add(bytes, Relaxed);
    let key = part_of(&index_key(folder, request)?, number);
    Ok(archive
        .store
        .put(&key, content)
        .await
        .map_err(unavailable)?)
}

/// Writes a version's index, and deletes the versions that it replaces.
async fn finish(
    archive: &Archive,
    folder: &str,
    name: &str,
    request: &Parts,
) -> Result<(), HttpRejection> {
    let key = index_key(folder, request)?;
    let versions = Versions::list(archive, folder).await.map_err(unavailable)?;
    let index = PackIndex {
        job: format!("{UPLOAD_PREFIX}{name}"),
        bytes: versions.bytes(&key),
        ..PackIndex::default()
    };
    if parse_number(request.uri.query(), "bytes")? != Some(index.bytes) {
        let problem = format!(
            "bytes: the archive has {} of this upload; send it again\n",
            index.bytes
        );
        return Err(ApiError::new(StatusCode::CONFLICT, problem).into());
    }
    archive
        .store
        .put(&key, json!(index).to_string().into())
        .await
        .map_err(unavailable)?;
    let older = versions.indexes().filter(|other| other.key != key);
    let older = older.flat_map(|other| [other].into_iter().chain(versions.parts(&other.key)));
    let keys = Vec::from_iter(older.map(|object| object.key.clone()));
    Ok(archive.store.delete(&keys).await.map_err(unavailable)?)
}

async fn delete(archive: &Archive, folder: &str, name: &str) -> Result<(), ApiError> {
    let Versions(objects) = Versions::list(archive, folder).await.map_err(unavailable)?;
    if objects.is_empty() {
        let missing = format!("there is no upload {name}; see `tepui archive uploads`\n");
        return Err(ApiError::new(StatusCode::CONFLICT, missing));
    }
    let keys = Vec::from_iter(objects.into_iter().map(|object| object.key));
    archive.store.delete(&keys).await.map_err(unavailable)
}
