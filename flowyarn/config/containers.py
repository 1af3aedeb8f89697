"""Container options with a user-chosen name in the key: environment variables and resources."""

from __future__ import annotations

import re
from typing import Any, Final

from flowyarn.common.config_options import ConfigOption
from flowyarn.common.configuration import Configuration
from flowyarn.errors import ConfigurationError

#: Names of the environment variables that are reserved for flowyarn, YARN and skein (the library
#: that launches YARN applications). Users cannot set them for a container.
_RESERVED: Final = re.compile(
    r"(FLOW|FLOWYARN|SKEIN)_\w*|CLASSPATH|CONTAINER_ID|HADOOP_(CONF_DIR|USER_NAME|TOKEN_\w*)"
)


def container_variables(configuration: Configuration, option: ConfigOption[Any]) -> dict[str, str]:
    """Return the environment variables that `containerized.*.env.<name>` options set.

    Raises:
        ConfigurationError: If a name is invalid or reserved.
    """
    prefix = option.key.partition("<")[0]
    values = configuration.to_dict()
    variables = {key.removeprefix(prefix): values[key] for key in values if key.startswith(prefix)}
    for name in variables:
        if not (name.isascii() and name.isidentifier()):
            raise ConfigurationError(
                f"{prefix}{name}: {name!r} is not a valid environment variable name",
                hint="use letters, digits and underscores",
            )
        if _RESERVED.fullmatch(name):
            raise ConfigurationError(
                f"{prefix}{name}: flowyarn sets this variable itself", hint="remove the option"
            )
    return variables
