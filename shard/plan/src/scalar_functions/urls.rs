//! Parts of URLs. Nothing is normalised: the host keeps its case and a default port stays.

use super::define::{Function, RowFn};
use crate::error::Result;
use crate::function::Registry;
use crate::limits;
use crate::row::{NULL, Row, array, string, strings};
use crate::scalar::Scalar;
use crate::types::Type;
use arrow_array::cast::AsArray;
use oxiri::IriRef;
use segfmt::DataType;
use std::borrow::Cow;
use std::sync::Arc;

pub(super) fn register(registry: &mut Registry) {
    let mut add =
        |name, takes, result, f: RowFn| registry.add_scalar(Arc::new(Function::per_row(name, takes, result, f)));
    let mut text = |name, f: RowFn| add(name, "STRING", Type::STRING, f);
    text("urlprotocol", |r| part(r, |url| url.0.scheme()));
    text("urldomain", |r| part(r, |url| url.host()));
    text("urldomainwithoutwww", |r| part(r, |url| url.host().map(without_www)));
    text("urltopleveldomain", |r| part(r, |url| url.host()?.trim_end_matches('.').rsplit('.').next()));
    text("urlfirstsignificantsubdomain", |r| part(r, |url| significant(url.host()?).split('.').next()));
    text("cuttofirstsignificantsubdomain", |r| part(r, |url| url.host().map(significant)));
    text("cuttofirstsignificantsubdomainwithwww", |r| {
        part(r, |url| {
            url.host().map(|host| if without_www(host) == significant(host) { host } else { significant(host) })
        })
    });
    text("urlpath", |r| decoded_part(r, |url| url.origin().and(url.path())));
    // Despite the name, Pinot leaves the query out.
    text("urlpathwithquery", |r| part(r, |url| url.origin().and(url.path())));
    text("urlquerystring", |r| part(r, |url| url.query()));
    text("urlfragment", |r| decoded_part(r, |url| url.0.fragment()));
    text("urlquerystringandfragment", |r| {
        decoded_part(r, |url| match url.query() {
            Some(_) => Some(url.0.as_str().split_once('?')?.1.trim_start_matches('#')),
            None => url.0.fragment(),
        })
    });
    text("urlnetloc", |r| decoded_part(r, |url| url.host().and(url.0.authority()).or(Some(""))));
    text("cutwww", |r| {
        edited(r, &|url| {
            let whole = url.0.as_str();
            let Some(host) = url.host() else { return whole.to_owned() };
            let (before, from_host) = whole.split_at(host.as_ptr().addr() - whole.as_ptr().addr());
            [before, without_www(from_host)].concat()
        })
    });
    text("cutquerystring", |r| edited(r, &|url| url.with(None, url.0.fragment())));
    text("cutfragment", |r| edited(r, &|url| url.with(url.0.query(), None)));
    text("cutquerystringandfragment", |r| edited(r, &|url| url.with(None, None)));
    add("cuturlparameter", "STRING, STRING", Type::STRING, |r| cut_parameters(r, &|name| name == r.text(1)));
    add("cuturlparameters", "STRING, STRING_ARRAY", Type::STRING, |r| {
        let names = r.array(1);
        limits::tick_pairs(r.text(0).len(), names.len())?;
        cut_parameters(r, &|name| names.as_string::<i32>().iter().any(|listed| listed == Some(name)))
    });
    add("urlport", "STRING", Type::INT, |r| Ok(Scalar::Int(Url::of(r).and_then(|url| url.port()).unwrap_or(-1))));
    add("extracturlparameter", "STRING, STRING", Type::STRING, |r| {
        let url = Url::of(r);
        let found = url.iter().flat_map(Url::parameters).map(name_and_value).find(|pair| decode(pair.0) == r.text(1));
        Ok(string(&decode(found.map_or("", |(_, value)| value))))
    });
    let mut list = |name, f: RowFn| add(name, "STRING", Type::multi(DataType::String), f);
    list("extracturlparameters", |r| parameters(r, |parameter| parameter));
    list("extracturlparameternames", |r| parameters(r, |parameter| name_and_value(parameter).0));
    list("urlhierarchy", |r| match Url::of(r).and_then(|url| Some((url.origin()?, url))) {
        Some((origin, url)) => ancestors(&format!("{origin}{}", decode(url.0.path())), 2),
        None => ancestors("", 1),
    });
    list("urlpathhierarchy", |r| ancestors(&decode(Url::of(r).as_ref().and_then(Url::path).unwrap_or("")), 1));
}

struct Url<'a>(IriRef<&'a str>);

impl<'a> Url<'a> {
    fn of(row: &Row<'a>) -> Option<Url<'a>> {
        let text = row.text(0);
        let parsed = IriRef::parse(text).ok().or_else(|| {
            // RFC 3986 forbids brackets in a query, but `?a[]=1` is common and Pinot accepts it.
            let (head, tail) = text.split_at(text.find(['?', '#'])?);
            let masked = [head, &tail.replace(['[', ']'], "_")].concat();
            IriRef::parse(masked.as_str()).is_ok().then(|| IriRef::parse_unchecked(text))
        });
        parsed.map(Url)
    }

    fn host_and_port(&self) -> Option<(&str, &str)> {
        let server = self.0.authority()?.rsplit('@').next()?;
        let (host, port) = server.rsplit_once(':').filter(|_| !server.ends_with(']')).unwrap_or((server, ""));
        let is_name = !host.is_empty() && host.bytes().all(|c| c.is_ascii_alphanumeric() || b".-".contains(&c));
        (is_name || host.starts_with('[')).then_some((host, port))
    }

    fn host(&self) -> Option<&str> {
        Some(self.host_and_port()?.0)
    }

    fn port(&self) -> Option<i32> {
        self.host_and_port()?.1.parse().ok()
    }

    fn origin(&self) -> Option<String> {
        Some(format!("{}://{}", self.0.scheme()?, self.host()?))
    }

    /// An opaque URL such as `mailto:` has neither path nor query.
    fn path(&self) -> Option<&str> {
        Some(self.0.path()).filter(|path| path.is_empty() || path.starts_with('/') || self.0.scheme().is_none())
    }

    fn query(&self) -> Option<&str> {
        self.path().and(self.0.query())
    }

    fn parameters(&self) -> std::str::SplitTerminator<'_, char> {
        self.query().unwrap_or("").split_terminator('&')
    }

    fn with(&self, query: Option<&str>, fragment: Option<&str>) -> String {
        let mut url = self.0.as_str().split(['?', '#']).next().unwrap_or("").to_owned();
        url.extend(query.into_iter().flat_map(|query| ["?", query]));
        url.extend(fragment.into_iter().flat_map(|fragment| ["#", fragment]));
        url
    }
}

type Part = for<'u> fn(&'u Url<'u>) -> Option<&'u str>;

fn part(row: &Row, part: Part) -> Result<Scalar> {
    Ok(Url::of(row).as_ref().and_then(part).map_or(NULL, string))
}

fn decoded_part(row: &Row, part: Part) -> Result<Scalar> {
    Ok(Url::of(row).as_ref().and_then(part).map_or(NULL, |part| string(&decode(part))))
}

/// An invalid URL stays as it is.
fn edited(row: &Row, edit: &dyn Fn(&Url) -> String) -> Result<Scalar> {
    Ok(Url::of(row).map_or_else(|| string(row.text(0)), |url| string(&edit(&url))))
}

fn decode(text: &str) -> Cow<'_, str> {
    percent_encoding::percent_decode_str(text).decode_utf8_lossy()
}

fn without_www(host: &str) -> &str {
    host.strip_prefix("www.").unwrap_or(host)
}

/// The last two labels under com, net, org and co, otherwise the last three.
fn significant(host: &str) -> &str {
    let host = host.trim_end_matches('.');
    let labels = if matches!(host.rsplit('.').next(), Some("com" | "net" | "org" | "co")) { 2 } else { 3 };
    host.rmatch_indices('.').nth(labels - 1).map_or(host, |(dot, _)| &host[dot + 1..])
}

fn name_and_value(parameter: &str) -> (&str, &str) {
    parameter.split_once('=').unwrap_or((parameter, ""))
}

fn parameters(row: &Row, part: fn(&str) -> &str) -> Result<Scalar> {
    let url = Url::of(row);
    array(DataType::String, &mut url.iter().flat_map(Url::parameters).map(|each| string(&decode(part(each)))))
}

fn cut_parameters(row: &Row, is_cut: &dyn Fn(&str) -> bool) -> Result<Scalar> {
    edited(row, &|url| {
        if url.query().is_none_or(str::is_empty) {
            return url.0.as_str().to_owned();
        }
        let kept = url.parameters().filter(|parameter| !is_cut(&decode(name_and_value(parameter).0)));
        let query: String = kept.flat_map(|parameter| ["&", parameter]).collect();
        url.with(query.get(1..), url.0.fragment())
    })
}

/// The prefixes that end before a slash or at the end, without the first `skipped`.
fn ancestors(path: &str, skipped: usize) -> Result<Scalar> {
    let path = path.trim_end_matches('/');
    strings(&mut path.match_indices('/').map(|(slash, _)| &path[..slash]).chain([path]).skip(skipped))
}
