// SPDX-License-Identifier: GPL-2.0-only OR MIT
/*
 * Exposes three requests to the Raspberry Pi firmware in /sys/kernel/bramble_firmware.
 *
 * Debian's kernel has no interface for them. They must go through the kernel's mailbox driver,
 * which serializes them with its own requests, such as every change of the CPU frequency.
 *
 *   throttled     read: the undervoltage and throttling bits, in hexadecimal
 *   temperature   read: the SoC temperature in millidegrees Celsius
 *   reboot_flags  write: 1 makes the next reboot a tryboot
 */

#include <linux/kobject.h>
#include <linux/module.h>
#include <linux/of.h>
#include <linux/sysfs.h>
#include <soc/bcm2835/raspberrypi-firmware.h>

#define SET_REBOOT_FLAGS 0x00038064
/* The firmware sets this bit in each tag that it has processed. */
#define TAG_PROCESSED BIT(31)

static struct rpi_firmware *firmware;
static struct kobject *directory;

/* Sends `tag` with `count` zero values and returns the last value of the response. */
static int query(u32 tag, unsigned int count, u32 *value)
{
	struct {
		struct rpi_firmware_property_tag_header header;
		u32 values[2];
	} request = { .header = { .tag = tag, .buf_size = count * sizeof(u32) } };
	int error = rpi_firmware_property_list(firmware, &request,
					       sizeof(request.header) + count * sizeof(u32));

	if (error)
		return error;
	if (!(request.header.req_resp_size & TAG_PROCESSED))
		return -EOPNOTSUPP;
	*value = request.values[count - 1];
	return 0;
}

static ssize_t throttled_show(struct kobject *object, struct kobj_attribute *attribute, char *text)
{
	u32 bits;
	int error = query(RPI_FIRMWARE_GET_THROTTLED, 1, &bits);

	return error ? error : sysfs_emit(text, "%x\n", bits);
}

static ssize_t temperature_show(struct kobject *object, struct kobj_attribute *attribute,
				char *text)
{
	u32 millidegrees;
	int error = query(RPI_FIRMWARE_GET_TEMPERATURE, 2, &millidegrees);

	return error ? error : sysfs_emit(text, "%d\n", (s32)millidegrees);
}

static ssize_t reboot_flags_store(struct kobject *object, struct kobj_attribute *attribute,
				  const char *text, size_t length)
{
	u32 flags;
	int error = kstrtou32(text, 0, &flags);

	if (!error)
		error = rpi_firmware_property(firmware, SET_REBOOT_FLAGS, &flags, sizeof(flags));
	return error ? error : length;
}

static struct kobj_attribute throttled = __ATTR_RO_MODE(throttled, 0400);
static struct kobj_attribute temperature = __ATTR_RO_MODE(temperature, 0400);
static struct kobj_attribute reboot_flags = __ATTR_WO(reboot_flags);
static struct attribute *attributes[] = {
	&throttled.attr, &temperature.attr, &reboot_flags.attr, NULL,
};
static const struct attribute_group group = { .attrs = attributes };

static int __init bramble_firmware_init(void)
{
	struct device_node *node = rpi_firmware_find_node();
	int error;

	firmware = node ? rpi_firmware_get(node) : NULL;
	of_node_put(node);
	if (!firmware)
		return -ENODEV;

	directory = kobject_create_and_add(KBUILD_MODNAME, kernel_kobj);
	error = directory ? sysfs_create_group(directory, &group) : -ENOMEM;
	if (error) {
		kobject_put(directory);
		rpi_firmware_put(firmware);
	}
	return error;
}
/* There is no exit function: updates depend on the module, so it cannot be unloaded. */
module_init(bramble_firmware_init);

MODULE_DESCRIPTION("Raspberry Pi firmware requests for Bramble");
MODULE_LICENSE("Dual MIT/GPL");
