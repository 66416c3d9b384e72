// SPDX-License-Identifier: GPL-2.0-only OR MIT
/*
 * The data by which the kernel identifies a module. Kbuild generates it with modpost, but
 * Debian's modpost runs only on the Debian release and the architecture that it was built for.
 */

#include <linux/module.h>
#define INCLUDE_VERMAGIC
#include <linux/vermagic.h>

#if defined(CONFIG_MODVERSIONS) || defined(CONFIG_MODULE_SIG_FORCE) || defined(CONFIG_CFI) || \
	defined(CONFIG_RANDSTRUCT)
#error "this kernel loads only modules that were built with Kbuild"
#endif

MODULE_INFO(name, KBUILD_MODNAME);
MODULE_INFO(vermagic, VERMAGIC_STRING);

__visible struct module __this_module __section(".gnu.linkonce.this_module") = {
	.name = KBUILD_MODNAME,
	.init = init_module,
	.arch = MODULE_ARCH_INIT,
};
