from __future__ import annotations

import ssl

import pymysql
import pytest

from flowyarn.connectors.jdbc.database import Database
from flowyarn.connectors.jdbc.options import JdbcConnectionOptions
from flowyarn.connectors.jdbc.urls import parse_url
from flowyarn.errors import ConfigurationError, OutputError


def url_of(url: str, user: str | None = None, password: str | None = None) -> str:
    """Return the URL that is passed to SQLAlchemy."""
    options = JdbcConnectionOptions(url, user_name=user, password=password)
    database = Database(options, OutputError)
    return database._sqlalchemy_url().render_as_string(hide_password=False)


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        ("jdbc:mysql://db:3307/shop", "mysql+pymysql://db:3307/shop"),
        ("jdbc:mysql://db/shop?useSSL=false&serverTimezone=UTC", "mysql+pymysql://db/shop"),
        ("jdbc:mysql:///shop", "mysql+pymysql://127.0.0.1/shop"),
        ("jdbc:mariadb://db:3306/shop", "mariadb+pymysql://db:3306/shop"),
        ("jdbc:postgresql://[::1]:5432/shop", "postgresql+psycopg://[::1]:5432/shop"),
        ("jdbc:sqlite:/data/shop.db", "sqlite:////data/shop.db"),
        ("jdbc:sqlite:shop.db", "sqlite:///shop.db"),
        (
            "postgresql://me@db/shop?sslmode=require",
            "postgresql+psycopg://me@db/shop?sslmode=require",
        ),
        ("mysql+mysqldb://me:pw@db/shop", "mysql+mysqldb://me:pw@db/shop"),
    ],
)
def test_url_is_translated_to_sqlalchemy_url(url: str, expected: str) -> None:
    assert url_of(url) == expected


def test_credentials_can_be_passed_separately_from_url() -> None:
    assert url_of("jdbc:mysql://db/shop", "me", "p@ss") == "mysql+pymysql://me:p%40ss@db/shop"


@pytest.mark.parametrize(("mode", "checks_host"), [("VERIFY_CA", False), ("VERIFY_IDENTITY", True)])
def test_mysql_ssl_mode_selects_certificate_checks(mode: str, checks_host: bool) -> None:
    arguments = parse_url(f"jdbc:mysql://db/shop?sslMode={mode}").arguments
    context = pymysql.Connection(user="me", defer_connect=True, **arguments).ctx
    assert (context.verify_mode, context.check_hostname) == (ssl.CERT_REQUIRED, checks_host)


def test_jdbc_properties_become_driver_arguments() -> None:
    url = "jdbc:mysql://db/shop?user=me&password=a%26b&sslMode=DISABLED&connectTimeout=2500"
    arguments = {"user": "me", "password": "a&b", "ssl_disabled": True, "connect_timeout": 2}
    assert parse_url(url).arguments == arguments
    url = "jdbc:postgresql://db/shop?currentSchema=eu&reWriteBatchedInserts=true"
    assert parse_url(url).arguments == {"options": "-csearch_path=eu"}


@pytest.mark.parametrize(
    ("url", "message"),
    [
        (
            "jdbc:mysql://db/shop?serverRSAPublicKeyFile=x",
            "serverRSAPublicKeyFile .* not supported",
        ),
        (
            "jdbc:mysql://db/shop?characterEncoding=nothing",
            "characterEncoding .* invalid value: 'nothing'",
        ),
        ("jdbc:mysql://one,two/shop", "must have the form jdbc:mysql://host:port/name"),
        ("jdbc:oracle:thin:@db:1521:shop", "JDBC URLs are not supported for oracle"),
        ("db:3306", "is not a database URL"),
    ],
)
def test_parse_url_rejects_unsupported_urls(url: str, message: str) -> None:
    with pytest.raises(ConfigurationError, match=message):
        parse_url(url)


@pytest.mark.parametrize(
    "url",
    [
        "jdbc:postgresql://me:hush@db:5432/shop",
        "jdbc:mysql://one,two/shop;password=hush",
        "db:3306/shop?password=hush",
    ],
)
def test_error_for_an_invalid_url_omits_password(url: str) -> None:
    with pytest.raises(ConfigurationError) as raised:
        parse_url(url)
    assert "hush" not in f"{raised.value.message} {raised.value.detail}"


def test_database_address_omits_password() -> None:
    options = JdbcConnectionOptions("mysql://me:secret@db:3306/shop")
    assert Database(options, OutputError).address == "mysql database db:3306/shop"


def test_missing_package_error_has_install_hint(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("importlib.util.find_spec", lambda name: None)
    with pytest.raises(ConfigurationError, match="sqlalchemy and pymysql") as raised:
        Database(JdbcConnectionOptions("jdbc:mysql://db/shop"), OutputError)
    assert str(raised.value.hint).startswith("install the jdbc extra: pip install 'psycopg")
