//! Forms in which all commands accept a name: `NAMESPACE/SERVICE`, `SERVICE.NAMESPACE`, a name in a zone, or the host name of
//! a route.

use signpost_core::dns::names::Name;
use signpost_core::model::{FederatedKey, FederatedKeyError, HostName, Label, ServiceKey};
use signpost_core::settings::{Config, Schema, ZoneConfig};

/// Returns the service or host name that `text` stands for. With a final dot, it is never `SERVICE.NAMESPACE`.
pub fn parse_key(config: &Config, text: &str) -> Result<FederatedKey, FederatedKeyError> {
    let key: FederatedKey = text.parse()?;
    let Some(host) = key.as_host() else { return Ok(key) };
    if config.host_zone(host).is_some() {
        return Ok(key);
    }
    // A name outside of all zones can be `SERVICE.NAMESPACE`.
    let Some(zone) = config.zone_of(host) else { return Ok(parse_service(&text.to_ascii_lowercase()).unwrap_or(key)) };
    let name = format!("{host}.");
    match service_suffix(zone) {
        Some(suffix) => Ok(name.strip_suffix(&suffix).and_then(parse_service).unwrap_or(key)),
        None => in_routes(config, &name).parse(),
    }
}

fn parse_service(text: &str) -> Option<FederatedKey> {
    let (name, namespace) = text.split_once('.')?;
    Some(ServiceKey { namespace: Label::parse(namespace).ok()?, name: Label::parse(name).ok()? }.into())
}

/// Returns the text that follows `SERVICE.NAMESPACE` in the names of `zone`, with a dot at both ends.
fn service_suffix(zone: &ZoneConfig) -> Option<String> {
    match zone.schema {
        Schema::Federation => Some(format!(".{}", zone.name)),
        Schema::Mcs => Some(format!(".svc.{}", zone.name)),
        Schema::Hosts | Schema::Static => None,
    }
}

/// Returns the service whose name in `zone` is at or above `name`, which has a final dot.
pub(super) fn enclosing_service(zone: &ZoneConfig, name: &str) -> Option<FederatedKey> {
    let mut labels = name.strip_suffix(&service_suffix(zone)?)?.rsplit('.');
    let namespace = Label::parse(labels.next()?).ok()?;
    let service = Label::parse(labels.next()?).ok()?;
    Some(ServiceKey { namespace, name: service }.into())
}

/// Returns `name` as routes would write it. It differs only if it is in a zone with a `domain`.
pub(super) fn in_routes(config: &Config, name: &str) -> String {
    let replaced = Name::parse(name).ok().and_then(|name| {
        let zone = config.closest_zone(&name)?;
        name.replace_suffix(&zone.name, zone.domain.as_ref()?)
    });
    replaced.map_or_else(|| name.to_ascii_lowercase(), |name| name.to_string())
}

/// Returns the name for a query: `cart.shop` for `shop/cart`, and the name in the zone for a host name in its `domain`.
pub(super) fn in_queries(config: &Config, text: &str) -> String {
    if let Ok(ServiceKey { namespace, name }) = text.parse() {
        return format!("{name}.{namespace}");
    }
    if let Ok(host) = HostName::parse(text)
        && let Some(zone) = config.host_zone(&host)
        && zone.domain.is_some()
        && let Some(owner) = zone.owner_of(&host)
    {
        return owner.to_string().trim_end_matches('.').to_owned();
    }
    text.to_owned()
}

/// Appends the first zone with services to a name such as `cart.shop`. Returns `None` if the name ends with a dot, or is
/// in a zone already.
pub(super) fn complete(config: &Config, name: &str) -> Option<String> {
    let parsed = Name::parse(name).ok()?;
    if name.ends_with('.') || config.closest_zone(&parsed).is_some() {
        return None;
    }
    let preferred_schemas = [Schema::Federation, Schema::Mcs, Schema::Hosts];
    let zone =
        preferred_schemas.into_iter().find_map(|schema| config.zones.iter().find(|zone| zone.schema == schema))?;
    let suffix = service_suffix(zone).unwrap_or_else(|| format!(".{}", zone.name));
    Some(format!("{name}{}", suffix.trim_end_matches('.')))
}
